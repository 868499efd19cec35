//! Libraries that start a redis-server for the tests of an application. Here, that is a link to Larder.
//!
//! They need Python and Node.js. The pinned packages of `launchers/` are installed below `target/`.

use super::*;
use crate::tools::run_within;
use crate::util::EVENTUALLY;
use std::path::Path;
use std::sync::LazyLock;

static PYTHON: LazyLock<PathBuf> = LazyLock::new(|| {
    let script =
        "python3 -m venv --clear venv && venv/bin/python -m pip install -r requirements.txt";
    install("python", &["requirements.txt"], script).join("venv/bin/python")
});

/// Runs a script in a directory with copies of some files, unless it has succeeded with the same files before.
fn install(name: &str, files: &[&str], script: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let directory = root.join("target/launchers").join(name);
    fs::create_dir_all(&directory).unwrap();
    let mut pins = Vec::new();
    for file in files {
        let text = fs::read(root.join("tests/config_file/launchers").join(file)).unwrap();
        fs::write(directory.join(file), &text).unwrap();
        pins.extend(text);
    }
    let stamp = directory.join("installed");
    if fs::read(&stamp).unwrap_or_default() != pins {
        succeed(Command::new("sh").args(["-c", script]).current_dir(&directory));
        fs::write(stamp, pins).unwrap();
    }
    directory
}

#[track_caller]
fn succeed(command: &mut Command) -> String {
    let output = run_within(command, b"", 5 * EVENTUALLY);
    assert_eq!(output.code, Some(0), "{}\n{}", output.out, output.err);
    output.out
}

/// Returns a command that finds Larder as redis-server.
fn launcher(home: &Home, program: &Path, args: &[&str]) -> Command {
    let link = home.link();
    let path = format!("{}:{}", link.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut command = larder_of(program.to_str().unwrap(), args);
    command.current_dir(&home.0).env("PATH", path).env("REDISMS_SYSTEM_BINARY", link);
    command
}

/// Returns a directory without spaces in its name, since the launchers do not quote paths.
fn plain_home() -> Home {
    Home(tempfile::tempdir().unwrap())
}

#[test]
fn pytest_redis() {
    let home = plain_home();
    let tests = "
def test_first(redisdb):
    assert redisdb.incr('n') == 1
    assert 'larder_version' in redisdb.info()

def test_starts_empty(redisdb):
    assert redisdb.incr('n') == 1
";
    home.write("test_it.py", tests);
    let port = format!("--redis-port={}", free_port());
    let args =
        ["-m", "pytest", "--basetemp=tmp", "--redis-exec=redis-server", "--redis-save=60 1", &port];
    has(&succeed(&mut launcher(&home, &PYTHON, &args)), "2 passed");
}

#[test]
fn pifpaf() {
    let client = "
import os, redis
client = redis.from_url(os.environ['PIFPAF_URL'])
assert client.incr('n') == 1
print(client.info())
";
    let (home, port) = (plain_home(), free_port().to_string());
    let args = ["-m", "pifpaf", "run", "redis", "--port", &port, "--password", "secret", "--"];
    has(
        &succeed(launcher(&home, &PYTHON, &args).arg(&*PYTHON).args(["-c", client])),
        "larder_version",
    );
}

#[test]
fn testing_redis() {
    // The factory stops its first server, and starts the next ones from copies of the directory.
    let program = "
import redis, testing.redis
fill = lambda server: redis.Redis(**server.dsn()).set('n', 1)
factory = testing.redis.RedisServerFactory(cache_initialized_db=True, on_initialized=fill)
for _ in range(2):
    with factory() as server:
        client = redis.Redis(**server.dsn())
        assert client.incr('n') == 2
        print(client.info())
factory.clear_cache()
";
    has(&succeed(&mut launcher(&plain_home(), &PYTHON, &["-c", program])), "larder_version");
}

#[test]
fn redis_memory_server() {
    // The package's own script would download Redis.
    let packages = install(
        "node",
        &["package.json", "package-lock.json"],
        "npm ci --ignore-scripts --no-audit",
    );
    let program = r"
const { RedisMemoryServer } = require('redis-memory-server');
RedisMemoryServer.create().then(async (server) => {
  const socket = require('net').connect(await server.getPort(), await server.getHost());
  socket.write('INCRBY n 42\r\nINFO\r\nQUIT\r\n');
  for await (const replies of socket) process.stdout.write(replies);
  await server.stop();
});
";
    let home = plain_home();
    let mut node = launcher(&home, "node".as_ref(), &["-e", program]);
    let replies = succeed(node.env("NODE_PATH", packages.join("node_modules")));
    has(&replies, ":42\r\n");
    has(&replies, "larder_version");
}
