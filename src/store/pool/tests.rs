//! The pool on a real system: what is resident, and in which pages.

use super::*;

/// Waits for the thread.
fn settle(pool: &Pool) {
    let is_busy = |free: &Free| free.is_preparing || free.is_returning;
    while is_busy(&pool.free()) {
        std::thread::yield_now();
    }
}

#[test]
fn runs_do_not_overlap_and_come_back() {
    let pool = Pool::new();
    let mut runs: Vec<Run> = (0..300).map(|_| pool.take()).collect();
    for (number, run) in runs.iter_mut().enumerate() {
        run.fill(number as u8);
        run[..4].copy_from_slice(&(number as u32).to_le_bytes());
    }
    for (number, run) in runs.iter().enumerate() {
        assert_eq!(run[..4], (number as u32).to_le_bytes());
        assert!(run[4..].iter().all(|&byte| byte == number as u8));
    }
    settle(&pool);
    let ready = pool.free().ready.len();
    assert_eq!(pool.committed(), (300 + ready) * RUN_BYTES);
    runs.truncate(100);
    settle(&pool);
    let warm = pool.free().warm.len();
    assert!((WARM_MAX..WARM_MAX + SURPLUS_MIN).contains(&warm), "{warm}");
    assert_eq!(pool.free().ready.len(), ready, "prepared runs are kept");
    assert_eq!(pool.committed(), (100 + warm + ready) * RUN_BYTES);
    assert_eq!(runs[99][..4], 99u32.to_le_bytes());
    // Returned runs are not resident, and unused chunks are unmapped.
    runs.truncate(1);
    settle(&pool);
    let free = pool.free();
    let known: BTreeSet<usize> = free.chunks.keys().copied().collect();
    let resident = free.warm.iter().chain(&free.ready).copied();
    assert_eq!(known, resident.chain([runs[0].start]).map(chunk_of).collect());
    assert_eq!(free.cold + free.resident() + 1, free.chunks.len() * RUNS_PER_CHUNK);
    assert_eq!(free.cold, free.chunks.values().map(|chunk| chunk.cold.len()).sum::<usize>());
    let partly = free.chunks.iter().filter(|(_, chunk)| !chunk.cold.is_empty());
    assert_eq!(free.partly_cold, partly.map(|(&at, _)| at).collect());
}

#[test]
fn the_next_chunk_is_resident_before_it_is_needed() {
    let pool = Pool::new();
    let mut runs = Vec::new();
    #[cfg(target_os = "linux")]
    let fallbacks = counter("thp_fault_fallback ");
    for chunk in 1..10 {
        runs.extend((0..RUNS_PER_CHUNK - FEW).map(|_| pool.take()));
        assert_eq!(pool.free().chunks.len(), chunk, "there are enough runs left");
        runs.push(pool.take());
        settle(&pool);
        runs.extend((1..FEW).map(|_| pool.take()));
        let aligned = |(&at, chunk): (&usize, &Chunk)| chunk.start.addr().get() == at;
        assert!(pool.free().chunks.iter().all(aligned));
    }
    #[cfg(target_os = "linux")]
    let is_large = {
        let next = pool.take();
        assert_eq!(resident(chunk_of(next.start)), CHUNK_BYTES / 1024);
        let can_be = fallbacks.is_some() && counter("thp_fault_fallback ") == fallbacks;
        assert!(
            !can_be || large(chunk_of(next.start)) > 0,
            "the system has huge pages, but none was used"
        );
        can_be
    };
    // Runs of a huge page are returned and reused like others.
    runs.iter_mut().enumerate().for_each(|(number, run)| run.fill(number as u8));
    let kept = (0..300).chain(900..runs.len());
    #[cfg(target_os = "linux")]
    let splits = counter("thp_split_page ");
    runs.drain(300..900);
    settle(&pool);
    #[cfg(target_os = "linux")]
    assert!(!is_large || counter("thp_split_page ") > splits, "huge pages are split");
    runs.extend((0..600).map(|_| pool.take()));
    runs[552..].iter_mut().for_each(|run| run.fill(0));
    for (run, number) in runs.iter().zip(kept) {
        assert!(run.iter().all(|&byte| byte == number as u8), "{number}");
    }
}

#[test]
fn pages_larger_than_a_run_are_returned_whole() {
    const PAGE: usize = 64 << 10;
    let pool = Pool::with_pages_of(PAGE);
    let (mut random, mut runs) = (fastrand::Rng::with_seed(1), Vec::new());
    for kept in [1500, 300, 20] {
        runs.resize_with(2000, || pool.take());
        runs.iter_mut().for_each(|run| run.fill(7));
        random.shuffle(&mut runs);
        runs.truncate(kept);
        settle(&pool);
        assert!(runs.iter().all(|run| **run == [7; RUN_BYTES]));
        let (committed, free) = (pool.committed(), pool.free());
        assert!(free.warm.len() < WARM_MAX + SURPLUS_MIN);
        let held = runs.iter().map(|run| &run.start).chain(&free.warm).chain(&free.ready);
        let pages: BTreeSet<usize> = held.map(|run| run.addr().get() / PAGE).collect();
        assert_eq!(committed, pages.len() * PAGE);
        assert_eq!(free.cold + free.resident() + kept, free.chunks.len() * RUNS_PER_CHUNK);
        #[cfg(target_os = "linux")]
        assert!(free.chunks.keys().map(|&at| resident(at) * 1024).sum::<usize>() <= committed);
    }
}

/// Returns a system-wide counter of huge page events; `None` if they are disabled.
#[cfg(target_os = "linux")]
fn counter(name: &str) -> Option<u64> {
    let enabled = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    enabled.ok().filter(|enabled| !enabled.contains("[never]"))?;
    let counters = std::fs::read_to_string("/proc/vmstat").ok()?;
    counters.lines().find_map(|line| line.strip_prefix(name)?.parse().ok())
}

/// Returns the kilobytes in huge pages of the mapping that contains a chunk.
#[cfg(target_os = "linux")]
fn large(chunk: usize) -> usize {
    let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
    let holds_it = |line: &&str| {
        let ends = line.split(' ').next().and_then(|range| range.split_once('-'));
        let ends = ends.map(|(a, b)| [a, b].map(|end| usize::from_str_radix(end, 16)));
        matches!(ends, Some([Ok(a), Ok(b)]) if (a..b).contains(&chunk))
    };
    let mut lines = maps.lines().skip_while(|line| !holds_it(line));
    let kilobytes = lines.find_map(|line| line.strip_prefix("AnonHugePages:")).unwrap();
    kilobytes.trim().trim_end_matches(" kB").parse().unwrap()
}

/// Returns the resident kilobytes of a chunk, from the system's page map.
#[cfg(target_os = "linux")]
fn resident(chunk: usize) -> usize {
    use std::os::unix::fs::FileExt;
    let page = rustix::param::page_size();
    let mut entries = vec![0; CHUNK_BYTES / page * 8];
    let map = std::fs::File::open("/proc/self/pagemap").unwrap();
    map.read_exact_at(&mut entries, (chunk / page * 8) as u64).unwrap();
    // The highest bit of each entry says whether the page is resident.
    entries.as_chunks::<8>().0.iter().filter(|entry| entry[7] >> 7 == 1).count() * page / 1024
}

#[test]
fn runs_outlive_the_handle_to_their_pool() {
    let mut run = Pool::new().take();
    run.fill(7);
    std::thread::spawn(move || assert!(run.iter().all(|&byte| byte == 7))).join().unwrap();
}
