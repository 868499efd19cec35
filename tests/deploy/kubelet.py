"""Stands in for the scheduler and the kubelets, for the pods of one StatefulSet."""

import json
import subprocess
import time
from dataclasses import dataclass

from containers import Container


@dataclass
class Pod:
    uid: str
    container: Container
    is_ready: bool | None = None
    is_terminating: bool = False
    # Its container has been killed, and is not started again.
    is_broken: bool = False


class Kubelet:
    """`kubectl` runs that program, and `container_of` returns the container of a pod."""

    def __init__(self, release, kubectl, container_of):
        self.release, self.kubectl, self.container_of = release, kubectl, container_of
        self.pods, self.exit_codes = {}, []

    def run_until(self, is_done, seconds, check=lambda: None):
        """Follows the API server until a condition holds, and calls `check` after each round."""
        deadline = time.monotonic() + seconds
        while not is_done():
            assert time.monotonic() < deadline, self.pods
            listed = json.loads(self.kubectl("get", "pods", "--selector", f"app={self.release}", "--output", "json"))
            for pod in listed["items"]:
                self.follow(pod["metadata"], pod["spec"])
            check()

    def serving(self):
        """Returns the containers to which a Service would send its clients."""
        return [pod.container for pod in self.pods.values() if pod.is_ready and not pod.is_terminating]

    def break_pod(self, name):
        self.pods[name].container.kill()
        self.pods[name].is_broken = True

    def follow(self, metadata, spec):
        name = metadata["name"]
        if name not in self.pods:
            binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": {"name": f"machine-{name[-1]}"}}
            self.kubectl("create", "-f", "-", input=json.dumps(binding))
            self.pods[name] = Pod(metadata["uid"], self.container_of(name, f"{name}.{spec['subdomain']}", spec, *spec["containers"]))
            self.pods[name].container.create()
        pod = self.pods[name]
        assert pod.uid == metadata["uid"], f"{name} was deleted without its grace period"
        process = pod.container.process
        if "deletionTimestamp" in metadata and not pod.is_terminating:
            pod.is_terminating = True
            process.terminate()
        if pod.is_terminating and process.poll() is not None:
            self.exit_codes += [] if pod.is_broken else [process.returncode]
            self.pods.pop(name).container.remove()
            self.kubectl("delete", "pod", name, "--grace-period", "0", "--force", "--wait=false")
            return
        assert pod.is_broken or pod.is_terminating or process.poll() is None, f"{name} has crashed"
        probe = ["curl", "--fail", "--max-time", "8", f"http://{pod.container.name}:9121/healthz"]
        is_ready = not pod.is_broken and subprocess.run(probe, capture_output=True).returncode == 0
        if is_ready != pod.is_ready:
            pod.is_ready = is_ready
            condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
            status = json.dumps({"status": {"phase": "Running", "conditions": [condition]}})
            self.kubectl("patch", "pod", name, "--subresource", "status", "--patch", status)
