//! Key files and password files, as editors and shells save them.

use super::{assert_refused, refused};
use crate::tools::run;
use crate::util::{Server, larder, larder_of, ok};
use larder::membership::ClusterKey;
use tempfile::NamedTempFile;

const HEAD: &str = "/key/swarm/psk/1.0.0/\n/base16/\n";

fn saved(content: impl AsRef<[u8]>) -> (NamedTempFile, String) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    let path = file.path().display().to_string();
    (file, path)
}

/// Returns the ways in which a text may be saved.
fn forms(text: &str) -> Vec<Vec<u8>> {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    vec![
        text.into(),
        text.trim_end().into(),
        text.replace('\n', "\r\n").into(),
        text.replace('\n', " \t\n").into(),
        text.replace('\n', " ").into(),
        format!("\n  {}", text.replace('\n', "\n\n  ")).into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into(),
    ]
}

#[test]
fn every_form_of_a_key_file_gives_the_same_key() {
    for form in forms(&format!("{HEAD}{}\n", "aB".repeat(32))) {
        let (_file, path) = saved(form);
        assert_eq!(ClusterKey::read(&path).unwrap().bytes(), [0xab; 32]);
    }
}

#[test]
fn a_wrong_key_file_is_refused_with_the_cause() {
    let digits = "ab".repeat(32);
    for (text, cause) in [
        ("\n".to_owned(), "it is empty"),
        (HEAD.replace("1.0.0", "2.0.0") + &digits, "its format is newer"),
        (digits.clone(), "line 1 should be /key/swarm/psk/1.0.0/"),
        (HEAD.replace("16", "64"), "line 2 should be /base16/"),
        (HEAD.to_owned(), "ends before the line with the key"),
        (format!("{HEAD}{}", &digits[1..]), "line 3 has 63 characters"),
        (format!("{HEAD}{}é", &digits[1..]), "line 3 is not hexadecimal"),
        (format!("{HEAD}{digits}\n").repeat(2), "more text follows the key, in line 4"),
    ] {
        let (_file, path) = saved(text);
        let output = refused(&["node", "127.0.0.1:0", "--cluster-key-file", &path]);
        assert!(output.code == Some(1) && output.err.contains(cause), "{cause}: {output:#?}");
        assert!(output.err.contains(&path) && !output.err.contains("abababab"), "{output:#?}");
    }
}

#[test]
fn every_form_of_a_password_file_gives_the_same_password() {
    for form in forms("sésame ouvre\n") {
        let (_file, path) = saved(&form);
        let node = Server::node(&["--requirepass-file", &path]);
        assert_eq!(node.conn().args(&[b"AUTH", "sésame ouvre".as_bytes()]), ok(), "{form:?}");
        let mut client = larder(&["client", &node.addr, "--password-file", &path]);
        let output = run(&mut client, b"ping\n");
        assert_eq!((&*output.out, &*output.err), ("PONG\n", ""), "{form:?}");
    }
}

#[test]
fn the_byte_order_mark_is_no_part_of_the_password() {
    let marked = "\u{feff}sesame";
    let (_file, path) = saved(marked);
    let node = Server::node(&["--requirepass-file", &path]);
    assert!(node.conn().args(&[b"AUTH", marked.as_bytes()]).text().starts_with("WRONGPASS"));
}

#[test]
fn a_script_of_commands_works_as_editors_save_it() {
    let node = Server::node(&[]);
    for form in forms("echo \"sésame ouvre\"\n") {
        assert_eq!(
            run(&mut larder(&["client", &node.addr]), &form).out,
            "sésame ouvre\n",
            "{form:?}"
        );
    }
    // The rest of this line must not be dropped.
    let output = run(&mut larder(&["client", &node.addr]), b"set k a\0b\nexists k\n");
    assert_eq!((output.code, &*output.out), (Some(1), "Invalid argument(s)\n0\n"));
}

#[test]
fn a_doubtful_password_file_is_reported() {
    for (text, warning) in
        [("sesame\n\nsesame2\n", "from line 3 on is ignored"), ("sesame\u{200b}", "invisible")]
    {
        let (_file, path) = saved(text);
        let mut up = Server::up(&["--fixed", "--requirepass-file", &path]);
        assert_eq!(up.conn().args(&[b"AUTH", text.lines().next().unwrap().as_bytes()]), ok());
        let client = run(&mut larder(&["client", &up.addr, "--password-file", &path, "ping"]), b"");
        up.kill();
        for said in [up.last_words(), client.err] {
            assert!(said.matches(warning).count() == 1 && !said.contains("sesame"), "{said}");
        }
    }
    for (bytes, cause) in [
        (&b"\xef\xbb\xbf\r\n"[..], "is empty"),
        (b"s\xe9same", "save it as UTF-8"),
        (b"s\0e\0", "save it as UTF-8"),
    ] {
        let (_file, path) = saved(bytes);
        assert_refused(&["node", "127.0.0.1:0", "--requirepass-file", &path], 1, &[&path, cause]);
    }
}

#[test]
fn the_password_of_up_may_come_from_a_pipe() {
    let line = r#"exec "$0" up --fixed --port 0 --requirepass-file <(echo sesame)"#;
    let up = Server::spawn_command(larder_of("bash", &["-c", line, env!("CARGO_BIN_EXE_larder")]));
    assert_eq!(up.conn().cmd("AUTH sesame"), ok());
}
