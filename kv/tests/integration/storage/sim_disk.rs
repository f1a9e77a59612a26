//! What the simulated disk keeps after a crash.

use std::sync::Arc;

use futures::FutureExt;
use kv_sim::disk::{DiskOp, SimDisk};
use kv_sim::rng::Seeded;

fn sync(disk: &SimDisk) {
    disk.sync("f").now_or_never().expect("no latency").unwrap();
}

#[test]
fn synced_bytes_survive_and_the_rest_decays_by_pages() {
    let (mut shorter, mut holes) = (0, 0);
    for seed in 0..200 {
        let disk = SimDisk::new();
        disk.append("f", &[7; 5000]).unwrap();
        sync(&disk);
        disk.append("f", &[9; 20_000]).unwrap();
        disk.crash(&Seeded::new(seed));
        let bytes = disk.read_all("f").unwrap();
        assert!(bytes[..5000].iter().all(|&b| b == 7));
        assert!(bytes[5000..].iter().all(|&b| b == 9 || b == 0));
        shorter += usize::from(bytes.len() < 25_000);
        // A zero before a nine: a later page outlived an earlier one.
        let hole = bytes[5000..].iter().position(|&b| b == 0).map(|at| 5000 + at);
        holes += usize::from(hole.is_some_and(|at| bytes[at..].contains(&9)));
        let again = disk.read_all("f").unwrap();
        disk.crash(&Seeded::new(seed + 1));
        assert_eq!(disk.read_all("f").unwrap(), again, "what survived one crash survives the next");
    }
    assert!(shorter > 150 && holes > 50, "{shorter} {holes}");
}

#[test]
fn a_replacement_is_whole_or_undone_until_synced() {
    let (mut old, mut new) = (0, 0);
    for seed in 0..50 {
        let disk = SimDisk::new();
        disk.append("f", b"old").unwrap();
        sync(&disk);
        disk.replace("f", b"newer".to_vec()).unwrap();
        disk.crash(&Seeded::new(seed));
        match &disk.read_all("f").unwrap()[..] {
            b"old" => old += 1,
            b"newer" => new += 1,
            other => panic!("{other:?}"),
        }
        disk.replace("f", b"newest".to_vec()).unwrap();
        sync(&disk);
        disk.crash(&Seeded::new(seed));
        assert_eq!(&disk.read_all("f").unwrap()[..], b"newest");
    }
    assert!(old > 10 && new > 10);
}

#[test]
fn a_failing_operation_changes_nothing() {
    let disk = SimDisk::new();
    disk.append("f", b"a").unwrap();
    disk.set_failing(Some(Arc::new(|op, _| op != DiskOp::Read)));
    assert!(disk.append("f", b"b").is_err());
    assert!(disk.replace("f", b"b".to_vec()).is_err());
    assert!(disk.sync("f").now_or_never().expect("no latency").is_err());
    assert_eq!(disk.lengths("f"), (1, 0));
}
