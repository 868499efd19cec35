//! Runs the commands of docs/server.md for three machines.

use super::*;
use crate::tools::interpreter;

/// Returns the page's blocks in sh and Python, each with its language.
fn blocks(site: &Site) -> Vec<(String, String)> {
    let page = include_str!("../../docs/server.md").replace("10.0.0", &site.network);
    let all = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    all.filter(|(language, _)| !language.is_empty())
        .map(|(a, b)| (a.to_owned(), b.to_owned()))
        .collect()
}

fn shell(site: &Site, script: &str) -> Command {
    let binaries = PathBuf::from(env!("CARGO_BIN_EXE_larder")).with_file_name("");
    let mut command = crate::util::larder_of("sh", &["-ec", script]);
    command.env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap()));
    command.current_dir(site.path(""));
    command
}

#[test]
fn the_recipe_works_without_a_warning() {
    let site = Site::new();
    fs::remove_file(site.path("key")).unwrap();
    let blocks = blocks(&site);
    let line = &blocks.iter().find(|(_, code)| code.contains("larder server")).unwrap().1;
    let start = |number: usize| {
        let script = format!("exec {}", line.replace("/var/lib/larder", &number.to_string()));
        let mut command = shell(&site, &script);
        // On a busy machine, an owner would warn that it has dropped its standby.
        command.env("ADDRESS", site.host(number)).env("LARDER_STANDBY_TIMEOUT", "2000");
        let (server, lines) = Server::launch(&mut command);
        Starting(server, lines, format!("{}:6379", site.host(number)))
    };
    let (mut servers, mut exports, mut printed) = (Vec::new(), String::new(), String::new());
    for (language, code) in &blocks {
        if code == line {
            servers.extend([1, 2, 3].map(start).map(Starting::ready));
            continue;
        } else if code.contains("--nodes 4") {
            servers.iter().for_each(assert_no_warning);
            servers.push(start(4).ready());
        }
        let python = format!("{} <<'END'\n{code}END", interpreter().display());
        let script = if language == "python" { python } else { format!("{exports}{code}") };
        if code.contains("cluster status") {
            let status = || run_within(&mut shell(&site, &script), b"", EVENTUALLY).out;
            wait_for("the standbys", || status().contains("3/3 in sync"));
        }
        let output = run_within(&mut shell(&site, &script), b"", 2 * EVENTUALLY);
        assert_eq!(output.code, Some(0), "{code}{}{}", output.out, output.err);
        assert!(
            !(output.err + &output.out).to_lowercase().contains("warning"),
            "{code}{}",
            output.out
        );
        printed += &output.out;
        exports.extend(code.split_inclusive('\n').filter(|it| it.trim().starts_with("export")));
    }
    assert!(
        printed.contains("the machine has left") && servers[1].wait_exit().success(),
        "{printed}"
    );
    let get =
        format!("{exports}larder client rediss://{} --cacert tls.crt get greeting", site.host(4));
    assert_eq!(run_within(&mut shell(&site, &get), b"", EVENTUALLY).ok().trim(), "hello");
}
