//! Host names in `--join`, `--advertise-addr` and administrative commands.

use crate::harness::{Node, free, run, text, wait_until};

#[test]
fn a_cluster_forms_and_restarts_with_a_mix_of_names_and_ip_addresses() {
    let directory = tempfile::tempdir().unwrap();
    let (sql, rpc) = (free::<3>(), free::<3>());
    let names = rpc.clone().map(|address| address.replace("127.0.0.1", "localhost"));
    // The first node advertises its IP address, and the last one lists only the others.
    let lists = [names.join(","), rpc.join(","), names[..2].join(",")];
    let start = |index: usize, join: Option<&str>| {
        let advertise = ["--advertise-addr", names[index].as_str()];
        let flags = if index == 0 { &[][..] } else { &advertise[..] };
        let store = directory.path().join(index.to_string());
        Node::start_or_join(&store, &sql[index], &rpc[index], join, flags)
    };
    let nodes = [0, 1, 2].map(|index| start(index, Some(&lists[index])));
    wait_until("the cluster is created", || {
        run(&["init", "--insecure", "--rpc-addr", &names[2]]).status.success()
    });
    nodes[0].sql("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1)");
    wait_until("node status shows the advertised addresses", || {
        let status = text(&run(&["node", "status", "--insecure", "--rpc-addr", &names[0]]).stdout);
        [&rpc[0], &names[1], &names[2]].iter().all(|at| status.contains(*at))
    });

    // Without --join, the nodes have only the names in their stores.
    drop(nodes);
    let nodes = [0, 1, 2].map(|index| start(index, None));
    assert_eq!(nodes[2].sql("SELECT a FROM t"), "1\n");
}

#[test]
fn an_address_without_a_port_is_refused() {
    let output = run(&["init", "--insecure", "--rpc-addr", "localhost"]);
    assert!(!output.status.success());
    assert!(text(&output.stderr).contains("expected HOST:PORT"), "{output:?}");
}
