//! `SharedKeys` on a real etcd, with each version of the client.
#![cfg(test)]
#![allow(clippy::duplicate_mod, reason = "one source serves each version of the client")]

#[path = "."]
mod client_0_14 {
    use etcd_client_0_14 as client;
    use nodeseal_etcd::client_0_14::Etcd;
    mod conformance;
    mod outages;
    mod paging;
    mod scenarios;
}

#[path = "."]
mod client_0_21 {
    use etcd_client as client;
    use nodeseal_etcd::client_0_21::Etcd;
    mod conformance;
    mod manual;
    mod outages;
    mod paging;
    mod scenarios;
}
