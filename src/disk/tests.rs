//! Tests of segments, and of their reads.

use super::*;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

fn record(number: usize, bytes: usize) -> Record {
    let mut value = vec![0; bytes];
    fastrand::Rng::with_seed(number as u64).fill(&mut value);
    Record { key: number.to_string().into(), value: value.into() }
}

/// A segment with records of many sizes, also of more than a scan reads at a time.
struct Written {
    directory: tempfile::TempDir,
    files: Files,
    source: Source<Vec<u8>>,
    records: Vec<(Extent, Record)>,
}

impl Written {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut files = Files::new(Directory::at(directory.path().to_owned()), Arc::default());
        let (mut records, mut last) = (Vec::new(), None);
        for sizes in [&[0, 1, 4059, 4096, 300][..], &[4_500_000], &[70_000; 20], &[5]] {
            let batch =
                Vec::from_iter((records.len()..).zip(sizes).map(|(at, &bytes)| record(at, bytes)));
            let (segment, extents) = files.append(&Vec::from_iter(&batch), usize::MAX).unwrap();
            records.extend(extents.into_iter().zip(batch));
            last = Some(segment);
        }
        let source = Source { segment: last.unwrap(), readers: Arc::default() };
        Written { directory, files, source, records }
    }

    /// Returns which records a read finds, and checks that a scan finds the same.
    fn readable(&mut self) -> Vec<bool> {
        let (mut scanned, mut next) = (Vec::new(), 0);
        while next < self.source.segment.bytes() {
            let part = self.files.scan(&self.source.segment, next);
            scanned.extend(part.records);
            next = part.next;
        }
        let check = |(extent, record): &(Extent, Record)| {
            let decode = |bytes: Vec<u8>, _, _: &dyn Fn()| Some(bytes);
            let read = self.source.read(*extent, Decoding { len: 0, bytes: 0, decode }, false);
            let found = scanned.iter().find(|(at, it)| at == extent && it.key == record.key);
            let value = read.wait(Patience::WALK).map(Vec::as_slice);
            assert!(
                value == found.map(|(_, it)| &it.value[..])
                    && value.is_none_or(|it| it == record.value)
            );
            value.is_some()
        };
        self.records.iter().map(check).collect()
    }
}

#[test]
fn records_of_any_size_are_read_and_scanned() {
    let mut written = Written::new();
    assert!(written.readable().iter().all(|it| *it));
    let Written { directory, mut files, source, .. } = written;
    let status = source.segment.status.clone();
    drop(source);
    // A thread may still hold the last read.
    while status.file_bytes.load(std::sync::atomic::Ordering::Relaxed) > 0 {
        files.remove_unused();
    }
    assert_eq!(directory.path().read_dir().unwrap().count(), 1, "only the lock is left");
}

#[test]
fn a_flipped_bit_costs_one_record() {
    for (damaged, at) in [(0, 0), (2, 5), (3, 8), (4, 12), (5, 20), (5, 3_200_000), (26, 24)] {
        let mut written = Written::new();
        let file = std::fs::File::options()
            .read(true)
            .write(true)
            .open(&written.source.segment.path)
            .unwrap();
        let (mut byte, offset) = ([0], u64::from(written.records[damaged].0.offset) + at);
        file.read_exact_at(&mut byte, offset).unwrap();
        file.write_all_at(&[byte[0] ^ 4], offset).unwrap();
        let expected = Vec::from_iter((0..written.records.len()).map(|it| it != damaged));
        assert_eq!(written.readable(), expected, "{damaged} at {at}");
        assert!(written.source.segment.status.problem().unwrap().contains("wrong checksum"));
    }
}

#[test]
fn a_misplaced_record_is_not_taken_for_another() {
    let mut written = Written::new();
    let file =
        std::fs::File::options().read(true).write(true).open(&written.source.segment.path).unwrap();
    let (from, to) = (written.records[11].0, written.records[12].0);
    let mut bytes = vec![0; from.len as usize];
    file.read_exact_at(&mut bytes, from.offset.into()).unwrap();
    file.write_all_at(&bytes, to.offset.into()).unwrap();
    assert_eq!(written.readable().iter().position(|it| !it), Some(12));
}

#[test]
fn a_large_record_has_a_file_to_itself() {
    let directory = tempfile::tempdir().unwrap();
    let mut files = Files::new(Directory::at(directory.path().to_owned()), Arc::default());
    let mut append = |bytes| files.append(&[&record(0, bytes)], 100_000).unwrap().0;
    let [before, large, after] = [10, 100_000, 10].map(&mut append);
    assert!(Arc::ptr_eq(&before, &after) && !Arc::ptr_eq(&before, &large));
}

#[test]
fn the_files_of_a_pod_leave_more_room_than_the_kubelet_asks_for() {
    let size = 100 << 30;
    assert!(files::spare_bytes(size, true) > size / 100 * 15);
    assert_eq!(files::spare_bytes(size, false), 1 << 30);
}
