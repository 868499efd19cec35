//! A disk that loses what was not synced. A kill leaves the page cache, so `power.c` records the syncs.

use super::{Directory, LOG};
use crate::util::{Server, preload_library};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

const PAGE: usize = 4096;

/// The directory of a node, and what it has on disk.
pub struct Disk {
    pub directory: Directory,
    home: tempfile::TempDir,
    library: PathBuf,
}

impl Disk {
    pub fn new() -> Self {
        let library = preload_library("snapshots/power.c");
        let disk =
            Disk { directory: Directory::new(), home: tempfile::tempdir().unwrap(), library };
        fs::create_dir(&disk.directory.path).unwrap();
        disk
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub fn set(&self, switch: &str, is_on: bool) {
        if is_on { fs::write(self.path(switch), "") } else { fs::remove_file(self.path(switch)) }
            .unwrap();
    }

    /// Returns the variables with which a node must start.
    pub fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        let (library, directory) = (self.library.clone(), self.directory.file(""));
        vec![("LD_PRELOAD", library), ("TEST_DISK", self.path("")), ("TEST_DIRECTORY", directory)]
    }

    /// Kills a node, and leaves it what was synced. Of the rest, any pages may have landed, and any rename.
    pub fn cut(&self, node: &mut Server, random: &mut fastrand::Rng) {
        node.kill();
        let (notes, mut sizes, mut names) = (self.path("synced"), BTreeMap::new(), BTreeMap::new());
        for line in fs::read_to_string(&notes).unwrap_or_default().lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["file", inode, size] => _ = sizes.insert(inode.to_owned(), size.parse().unwrap()),
                ["directory", ref all @ ..] => {
                    let all = all.iter().map(|entry| entry.split_once(':').unwrap());
                    names = all.map(|(name, inode)| (name.to_owned(), inode.to_owned())).collect();
                }
                _ => panic!("{line}"),
            }
        }
        if let Some(about) =
            self.directory.file(LOG).metadata().ok().filter(|_| random.u8(..4) == 0)
        {
            names.insert(LOG.to_owned(), about.ino().to_string());
        }
        let left = |(name, inode): (String, String)| {
            let mut content = fs::read(self.path(&inode)).unwrap_or_default();
            let synced: usize =
                sizes.get(&inode).map_or(0, |&size: &usize| size.min(content.len()));
            content.truncate(if random.bool() {
                synced
            } else {
                random.usize(synced..=content.len())
            });
            for page in
                (synced / PAGE * PAGE..content.len()).step_by(PAGE).filter(|_| random.bool())
            {
                let end = content.len().min(page + PAGE);
                content[page.max(synced)..end].fill(0);
            }
            (name, content)
        };
        let files: Vec<(String, Vec<u8>)> = names.into_iter().map(left).collect();
        sizes.keys().for_each(|inode| _ = fs::remove_file(self.path(inode)));
        fs::remove_dir_all(&self.directory.path).unwrap();
        fs::create_dir(&self.directory.path).unwrap();
        let (mut lines, mut listed) = (String::new(), "directory".to_owned());
        for (name, content) in files {
            let path = self.directory.file(&name);
            fs::write(&path, &content).unwrap();
            let inode = path.metadata().unwrap().ino();
            fs::hard_link(&path, self.path(&inode.to_string())).unwrap();
            lines += &format!("file {inode} {}\n", content.len());
            listed += &format!(" {name}:{inode}");
        }
        fs::write(notes, format!("{lines}{listed}\n")).unwrap();
    }
}
