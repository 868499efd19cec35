"""A guest of make-guest under QEMU. It has no network card: commands reach it through QEMU's guest agent."""

import base64
import json
import socket
import subprocess
import time

from machine import eventually, run

# In seconds. The guest is emulated, since KVM is missing or fails in many virtual machines. That makes it slow.
LIMIT = 900


class Guest:
    def __init__(self, folder, work, files):
        """The guest sees the directory `files` at /mnt. Its changes go to a disk in `work`."""
        self.folder, self.work, self.process = folder, work, None
        run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", folder / "disk.raw", work / "disk.qcow2")
        run("mke2fs", "-q", "-t", "ext4", "-d", files, work / "files.raw", "2G")

    def boot(self):
        agent, theirs = socket.socketpair()
        with theirs:
            self.process = subprocess.Popen([
                "qemu-system-x86_64", "-accel", "tcg", "-cpu", "Westmere", "-m", "4G",
                # The guest's clock advances by a nanosecond for each instruction. By the host's clock, emulated servers
                # would be too slow to renew their leases.
                "-icount", "shift=0",
                "-nodefaults", "-nic", "none", "-display", "none", "-no-reboot", "-serial", f"file:{self.work}/console.log",
                "-kernel", self.folder / "kernel", "-initrd", self.folder / "initrd",
                "-append", "root=/dev/vda console=ttyS0 panic=-1 quiet mitigations=off tsc=reliable",
                "-drive", f"file={self.work}/disk.qcow2,if=virtio",
                "-drive", f"file={self.work}/files.raw,if=virtio,format=raw,readonly=on",
                "-chardev", f"socket,id=agent,fd={theirs.fileno()}", "-device", "virtio-rng-pci",
                "-device", "virtio-serial", "-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0",
            ], pass_fds=[theirs.fileno()])
        agent.settimeout(LIMIT)
        self.agent = agent.makefile("rw")
        self.wait_for("systemctl is-active multi-user.target")

    def reboot(self):
        self.run("systemd-run --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot")
        assert self.process.wait(LIMIT) == 0
        self.boot()

    def cut_power(self):
        """The guest loses its page cache, and so all that it has not yet written to its disk."""
        if self.process:
            self.process.kill()
            self.process.wait()

    def ask(self, command, arguments):
        print(json.dumps({"execute": command, "arguments": arguments}), file=self.agent, flush=True)
        reply = json.loads(self.agent.readline())
        assert "return" in reply, reply
        return reply["return"]

    def run(self, script):
        """Runs a shell script that must succeed, and returns its standard output."""
        words = [str(LIMIT), "env", "HOME=/root", "bash", "-eo", "pipefail", "-c", script]
        started = self.ask("guest-exec", {"path": "timeout", "arg": words, "capture-output": True})
        while not (done := self.ask("guest-exec-status", started))["exited"]:
            time.sleep(0.05)
        out, err = (base64.b64decode(done.get(f"{name}-data", "")).decode(errors="replace") for name in ("out", "err"))
        assert done.get("exitcode") == 0, f"{script}\nexit code {done.get('exitcode')}\n{out}{err}"
        return out.strip()

    def wait_for(self, script):
        """Repeats a script until it succeeds."""
        return eventually(lambda: self.run(script), seconds=LIMIT, pause=5)
