//! etcd's calls for users and roles, and the others that an administrator makes.

use serde_json::{Value, json};

use super::{Etcd, base64, bound, expect, number, revision, start};
use crate::support::{ask, ok, until};

const DENIED: &str = "etcdserver: permission denied";

impl Etcd {
    /// Makes a call of the service Auth, which must succeed.
    pub(super) fn auth(&self, path: &str, body: Value) -> Value {
        let response = self.call(&format!("auth/{path}"), body);
        assert!(response["code"].is_null(), "{path}: {response}");
        response
    }

    pub(super) fn log_in(&self, name: &str) -> Self {
        let login = self.auth("authenticate", json!({ "name": name, "password": "pw" }));
        Self(self.0, login["token"].as_str().unwrap().to_owned())
    }

    /// Adds a user with the password `pw`, and a role of the same name for the keys under `/NAME/`.
    pub(super) fn add_team(&self, name: &str) {
        let perm = json!({ "permType": "READWRITE", "key": base64(format!("/{name}/")), "range_end": base64(format!("/{name}0")) });
        self.auth("user/add", json!({ "name": name, "password": "pw" }));
        self.auth("role/add", json!({ "name": name }));
        self.auth("role/grant", json!({ "name": name, "perm": perm }));
        self.auth("user/grant", json!({ "user": name, "role": name }));
    }
}

#[test]
fn a_role_gives_its_keys_on_all_nodes_until_it_is_revoked_and_a_backup_has_it() {
    let (cluster, [admin, other]) = start::<2>();
    admin.add_team("a");
    admin.add_team("b");
    let team = other.log_in("a");
    let mut watch = team.watch("/a", 0);
    assert_eq!(
        team.call("lease/grant", json!({ "ID": 1, "TTL": 600 }))["TTL"],
        "600"
    );
    assert_eq!(revision(&team.put("/a/k", "", 1)), 2);
    assert_eq!(watch.events(1), ["2 /a/k"]);
    assert_eq!(team.put("/b/k", "", 0)["message"], DENIED);
    assert_eq!(team.all()["message"], DENIED);
    assert_eq!(
        other.log_in("b").call("lease/revoke", json!({ "ID": 1 }))["message"],
        DENIED
    );

    assert_eq!(other.auth("user/list", json!({}))["users"], json!(["a", "b"]));
    assert_eq!(
        team.auth("user/get", json!({ "name": "a" }))["roles"],
        json!(["a"])
    );
    assert_eq!(
        team.auth("role/get", json!({ "role": "a" }))["perm"][0]["key"],
        base64("/a/")
    );
    for (path, body) in [
        ("auth/user/get", json!({ "name": "b" })),
        ("auth/role/get", json!({ "role": "b" })),
        ("auth/user/list", json!({})),
        ("auth/user/grant", json!({ "user": "a", "role": "root" })),
        ("auth/user/changepw", json!({ "name": "a", "password": "new" })),
        ("maintenance/hashkv", json!({})),
        ("maintenance/transfer-leadership", json!({ "targetID": 1 })),
    ] {
        assert_eq!(team.call(path, body)["message"], DENIED, "{path}");
    }
    assert_eq!(
        team.call("maintenance/snapshot", json!({}))["error"]["message"],
        DENIED
    );
    let again = admin.call("auth/role/add", json!({ "name": "a" }));
    assert_eq!(
        (&again["code"], &again["message"]),
        (&json!(9), &json!("etcdserver: role name already exists"))
    );

    expect(&cluster, "backup all", 0, "");
    admin.auth("user/revoke", json!({ "name": "a", "role": "a" }));
    assert_eq!(team.put("/a/k", "", 0)["message"], DENIED);
    admin.put("/a/secret", "", 0);
    assert_eq!(watch.next()["canceled"], true);

    let (copy, [port]) = start::<1>();
    expect(
        &copy,
        &format!("restore {}", cluster.dir.path().join("all").display()),
        0,
        "restored users: a b",
    );
    let team = port.log_in("a");
    assert!(revision(&team.put("/a/k", "", 0)) > 2);
    assert_eq!(team.put("/b/k", "", 0)["message"], DENIED);
}

#[test]
fn the_root_of_a_key_space_manages_only_that() {
    let (cluster, [admin]) = start::<1>();
    expect(&cluster, "ctl etcd create alpha", 0, "");
    admin.add_team("outside");
    let tenant = bound(&cluster, &admin, "alpha");
    assert_eq!(
        tenant.call("auth/role/add", json!({ "name": "a" }))["message"],
        DENIED
    );
    assert_eq!(ask(&mut cluster.client(0), "ACL SETUSER alpha role=root"), ok());
    tenant.add_team("a");
    assert_eq!(
        tenant.auth("user/list", json!({}))["users"],
        json!(["a", "alpha"])
    );
    assert_eq!(admin.auth("role/list", json!({}))["roles"], json!(["outside"]));
    for name in ["outside", "default"] {
        let changed = tenant.call("auth/user/changepw", json!({ "name": name, "password": "mine" }));
        assert_eq!(changed["message"], "etcdserver: user name not found");
    }
    assert_eq!(revision(&admin.log_in("a").put("/a/k", "", 0)), 2);
    assert_eq!((revision(&tenant.all()), revision(&admin.all())), (2, 1));
    let mut redis = cluster.client(0);
    assert_eq!(ask(&mut redis, "AUTH a pw"), ok());
    assert!(format!("{:?}", ask(&mut redis, "GET /a/k")).contains("NOPERM"));

    expect(&cluster, "ctl etcd delete alpha --yes", 0, "");
    expect(&cluster, "ctl etcd create alpha", 0, "");
    assert_eq!(ask(&mut cluster.client(0), "ACL SETUSER a on"), ok());
    assert_eq!(admin.log_in("a").put("/a/k", "", 0)["message"], DENIED);
}

#[test]
fn the_users_of_a_large_role_take_no_memory_for_it() {
    let (cluster, [admin]) = start::<1>();
    admin.auth("role/add", json!({ "name": "large" }));
    for key in 0..25 {
        let perm = json!({ "permType": "READWRITE", "key": base64(format!("{key:8000}")) });
        admin.auth("role/grant", json!({ "name": "large", "perm": perm }));
    }
    let before = cluster.nodes[0].memory("VmHWM");
    // A copy of the role's ranges for each would take 160 MB.
    for user in (0..200).map(|user| format!("u{user}")) {
        admin.auth(
            "user/add",
            json!({ "name": user, "options": { "no_password": true } }),
        );
        admin.auth("user/grant", json!({ "user": user, "role": "large" }));
    }
    let more = cluster.nodes[0].memory("VmHWM").saturating_sub(before) >> 20;
    assert!(more < 80, "{more} MiB more");
}

#[test]
fn auth_enable_shuts_out_clients_without_a_login() {
    let (_cluster, [anybody]) = start::<1>();
    anybody.auth("user/add", json!({ "name": "root", "password": "pw" }));
    anybody.auth("user/grant", json!({ "user": "root", "role": "root" }));
    assert!(anybody.auth("status", json!({}))["enabled"].is_null());
    anybody.auth("enable", json!({}));
    assert_eq!(anybody.auth("status", json!({}))["enabled"], true);
    assert_eq!(anybody.all()["message"], "etcdserver: user name is empty");
    assert_eq!(
        anybody.call("auth/disable", json!({}))["message"],
        "etcdserver: user name is empty"
    );
    assert_eq!(anybody.log_in("default").all()["message"], DENIED);
    anybody.log_in("root").auth("disable", json!({}));
    assert_eq!(revision(&anybody.all()), 1);
}

#[test]
fn all_nodes_hash_a_revision_alike_and_any_moves_the_leader() {
    let (_cluster, etcd) = start::<3>();
    for value in ["1", "2", "3"] {
        etcd[0].put("/a", value, 0);
    }
    etcd[0].call("kv/compaction", json!({ "revision": 3 }));
    let hash = |node: usize, revision| etcd[node].call("maintenance/hashkv", json!({ "revision": revision }));
    let hashes =
        [(0, 3), (1, 3), (2, 4), (0, 0)].map(|(node, revision)| hash(node, revision)["hash"].clone());
    assert!(
        hashes[0] == hashes[1] && hashes[1] != hashes[2] && hashes[2] == hashes[3],
        "{hashes:?}"
    );
    assert_eq!(number(&hash(1, 0)["compact_revision"]), 3);
    assert_eq!(
        (&hash(1, 2)["code"], &hash(1, 5)["code"]),
        (&json!(11), &json!(11))
    );

    let leader = || number(&etcd[0].call("maintenance/status", json!({}))["leader"]);
    let move_to = |id| etcd[0].call("maintenance/transfer-leadership", json!({ "targetID": id }));
    until("the leader has moved", || {
        let next = leader() % 3 + 1;
        move_to(next)["code"].is_null() && leader() == next
    });
    assert_eq!(move_to(9)["message"], "etcdserver: bad leader transferee");
}
