use super::*;

/// Linux numbers the first threads of all cores before their siblings.
fn machine(core_count: usize, threads: usize) -> Machine {
    let core = |core| (0..threads).map(|it| core + it * core_count).collect();
    Machine {
        cores: (0..core_count).map(core).collect(),
        has_quota: false,
    }
}

/// Derives the load of `bench produce` on a disk with 4 TiB free, after `change`.
fn derive(machine: &Machine, change: impl FnOnce(&mut Request)) -> Sizing {
    let mut request = Request {
        consumers: Some(0),
        record_size: 1024,
        local: Some(LocalBroker {
            free_size: 4 << 40,
            copies: 1,
            ..LocalBroker::default()
        }),
        ..Request::default()
    };
    change(&mut request);
    Sizing::derive(machine, &request)
}

fn local(request: &mut Request) -> &mut LocalBroker {
    request.local.as_mut().unwrap()
}

#[test]
fn the_load_grows_with_the_machine() {
    let shared = "; client threads not pinned";
    for (cores, threads, counts, gib, cpus) in [
        (1, 1, [1, 8], 8, shared),
        (2, 1, [1, 16], 8, shared),
        (7, 1, [1, 56], 28, shared),
        (2, 4, [2, 64], 32, shared),
        (8, 1, [2, 48], 32, "CPUs 0-5, clients on 6-7"),
        (64, 1, [16, 384], 256, "CPUs 0-47, clients on 48-63"),
        (32, 2, [16, 384], 256, "0-23,32-55, clients on 24-31,56-63"),
    ] {
        let sizing = derive(&machine(cores, threads), |_| {});
        assert_eq!([sizing.producers, sizing.partitions], counts, "{sizing:?}");
        assert_eq!((sizing.consumers, sizing.max_bytes), (0, Some(gib << 30)));
        assert!(sizing.to_string().ends_with(cpus), "{sizing}");
    }
}

#[test]
fn consumers_match_the_producers_and_get_as_many_cores() {
    for (cores, expected) in [(2, [1, 1, 0]), (64, [16, 16, 32])] {
        let it = derive(&machine(cores, 1), |it| it.consumers = None);
        assert_eq!([it.producers, it.consumers, it.client_cpus.len()], expected);
    }
}

#[test]
fn explicit_values_are_kept() {
    let sizing = derive(&machine(64, 1), |it| {
        (it.producers, it.consumers) = (Some(100), Some(3));
        (it.partitions, it.max_bytes) = (Some(2), Some(1 << 50));
    });
    let counts = [sizing.producers, sizing.consumers, sizing.partitions];
    assert_eq!((counts, sizing.max_bytes), ([100, 3, 2], Some(1 << 50)));
}

#[test]
fn a_smaller_load_or_broker_gets_fewer_producers() {
    let producers = |change: fn(&mut Request)| derive(&machine(64, 1), change).producers;
    assert_eq!(producers(|it| it.rate = Some(10_000)), 1);
    assert_eq!(producers(|it| it.rate = Some(1_000_000)), 5);
    assert_eq!(producers(|it| it.rate = Some(u64::MAX)), 16);
    assert_eq!(producers(|it| it.partitions = Some(3)), 3);
    assert_eq!(producers(|it| local(it).shard_count = Some(2)), 2);
}

#[test]
fn cores_are_not_divided_against_the_options_or_under_a_quota() {
    let mut machine = machine(64, 1);
    let count = |change: fn(&mut Request)| derive(&machine, change).broker_cpus.len();
    assert_eq!(count(|it| local(it).shard_count = Some(48)), 48);
    assert_eq!(count(|it| local(it).shard_count = Some(49)), 0);
    assert_eq!(count(|it| local(it).is_placed = true), 0);
    machine.has_quota = true;
    assert!(derive(&machine, |_| {}).client_cpus.is_empty());
}

#[test]
fn the_load_on_an_external_broker_ignores_the_machine() {
    for cores in [2, 64] {
        let it = derive(&machine(cores, 1), |it| {
            (it.local, it.consumers, it.partitions) = (None, None, Some(16));
        });
        assert_eq!([it.producers, it.consumers, it.partitions], [1, 1, 16]);
        assert_eq!((it.max_bytes, it.client_cpus), (Some(8 << 30), vec![]));
    }
}

#[test]
fn the_byte_cap_leaves_half_of_the_disk_free() {
    let cap = |change: fn(&mut Request)| derive(&machine(64, 1), change).max_bytes;
    assert_eq!(cap(|it| local(it).free_size = 600), Some(300));
    assert_eq!(cap(|it| local(it).copies = 2), Some(128 << 30));
    assert_eq!(cap(|it| it.has_retention = true), None);
    assert_eq!(cap(|it| it.is_workload = true), Some(2 << 40));
    assert_eq!(cap(|it| (it.is_workload, it.local) = (true, None)), None);
}

#[test]
fn a_cluster_sizes_only_what_the_options_leave_open() {
    let cluster = Capacity {
        shard_count: 6,
        memory_bytes: 500,
        free_size: 2000,
    };
    let sized = |mut request: Request| {
        request.for_cluster(cluster);
        (request.partitions, request.max_bytes)
    };
    let open = Request::default();
    assert_eq!(sized(open), (Some(48), Some(1000)));
    let steady = Request {
        has_retention: true,
        ..open
    };
    assert_eq!((sized(steady).1, cluster.steady_size()), (None, 100));
    let chosen = Request {
        partitions: Some(1),
        max_bytes: Some(2),
        ..open
    };
    assert_eq!(sized(chosen), (Some(1), Some(2)));
}
