//! etcd's calls for users and roles, on a table of users. The search for mutants runs these cases too.

#![allow(clippy::unwrap_used, reason = "an error is a failed test, in helpers too")]

use quorate_acl::AuthChange::{
    self, AddRole, AddUser, DeleteRole, DeleteUser, Enable, GrantPermission, GrantRole, RevokePermission,
    SetPassword,
};
use quorate_acl::{
    AuthError, Change, CheckedCommand, Digest, Existing, ROOT, Restored, Rights, Rules, SlowHash, Table,
};
use quorate_model_etcd::messages::etcd::{Permission, PermissionType};
use quorate_model_etcd::{Keys, Name};
use quorate_proto::KeySpace;

pub(crate) const CASES: &[(&str, fn())] = &[
    (
        "auth enable is restored but removes no password",
        auth_enable_is_restored_but_removes_no_password,
    ),
    (
        "a change ends with the rights of its caller",
        a_change_ends_with_the_rights_of_its_caller,
    ),
    (
        "a user follows the changes of its roles",
        a_user_follows_the_changes_of_its_roles,
    ),
    (
        "no call and no role reaches beyond its key space",
        no_call_and_no_role_reaches_beyond_its_key_space,
    ),
    (
        "a user whose password a tenant has set gets no other keys without a reset",
        a_user_whose_password_a_tenant_has_set_gets_no_other_keys_without_a_reset,
    ),
    (
        "the roles end with their key space",
        the_roles_end_with_their_key_space,
    ),
    ("a dump restores the roles", a_dump_restores_the_roles),
    (
        "logins are demanded only while a root can undo that",
        logins_are_demanded_only_while_a_root_can_undo_that,
    ),
    (
        "a tenant leaves room in the table",
        a_tenant_leaves_room_in_the_table,
    ),
];

#[test]
fn all_cases_hold() {
    for (name, case) in CASES {
        println!("{name}");
        case();
    }
}

fn name(text: &str) -> Name {
    Name::parse(text.as_bytes()).unwrap()
}

/// Also checks that the result survives being stored.
fn apply(table: &mut Table, mut change: Change) -> Result<(), String> {
    if let Some(rules) = change.rules_mut() {
        rules.hash(|_, digest| SlowHash([u8::from(digest == Digest::of(b"pw")); 32]));
    }
    let changed = table
        .changed(&change, 1, 0)
        .map_err(|error| error.reason().to_owned())?;
    assert_eq!(table.decode_next(&changed.encode()).as_ref(), Some(&changed));
    *table = changed;
    Ok(())
}

fn call(table: &mut Table, key_space: &str, call: AuthChange) -> Result<(), String> {
    // After `auth enable`, or once it is bound, the default user is no administrator any more.
    let by = table
        .users()
        .find(|user| user.administers(&name(key_space)))
        .unwrap();
    let change = call.within(&name(key_space), by).unwrap();
    apply(table, change)
}

fn set(table: &mut Table, user: &str, rules: &str) -> Result<(), String> {
    let rules = Rules::new(user.as_bytes(), rules.split(' ').map(str::as_bytes));
    apply(table, Change::Set(rules.unwrap()))
}

fn refused(error: AuthError) -> Result<(), String> {
    Err(error.to_string())
}

fn prefix(text: &str) -> Permission {
    let [key, range_end] = Keys::with_prefix(text.as_bytes()).map(Into::into);
    Permission {
        perm_type: PermissionType::READWRITE,
        key,
        range_end,
    }
}

fn may(table: &Table, user: &str, key_space: &str, key: &str) -> bool {
    let user = table.get(user.as_bytes()).unwrap();
    user.has_role_for(&name(key_space), Some(Keys::One(key.as_bytes())), Rights::BOTH)
}

/// The user `ann` of `alpha` has the role `app`, with the keys under `/a/`.
fn with_ann() -> Table {
    let mut table = Table::default();
    for step in [
        AddUser("ann".into(), Some(Digest::of(b"pw"))),
        AddRole("app".into()),
        GrantRole("ann".into(), "app".into()),
        GrantPermission("app".into(), prefix("/a/")),
    ] {
        call(&mut table, "alpha", step).unwrap();
    }
    table
}

fn a_user_follows_the_changes_of_its_roles() {
    let mut table = with_ann();
    assert!(may(&table, "ann", "alpha", "/a/1") && !may(&table, "ann", "alpha", "/b"));
    call(&mut table, "alpha", RevokePermission("app".into(), prefix("/a/"))).unwrap();
    assert!(!may(&table, "ann", "alpha", "/a/1"));
    call(&mut table, "alpha", DeleteRole("app".into())).unwrap();
    call(&mut table, "alpha", AddRole("app".into())).unwrap();
    call(&mut table, "alpha", GrantPermission("app".into(), prefix(""))).unwrap();
    assert!(!may(&table, "ann", "alpha", "/a/1"), "it is another role");
}

fn no_call_and_no_role_reaches_beyond_its_key_space() {
    let mut table = with_ann();
    set(&mut table, "admin", "on >pw ~* +@all keyspaces=redis,etcd").unwrap();
    call(&mut table, "alpha", GrantRole("ann".into(), ROOT.into())).unwrap();
    assert!(may(&table, "ann", "alpha", "/b") && !may(&table, "ann", "beta", "/a/1"));
    let get = CheckedCommand {
        command: "get",
        ..CheckedCommand::default()
    };
    assert!(table.get(b"ann").unwrap().authorize(&get).is_err());
    for user in ["ann", "admin", "default"] {
        for step in [
            SetPassword(user.into(), None),
            DeleteUser(user.into()),
            GrantRole(user.into(), ROOT.into()),
        ] {
            assert_eq!(
                call(&mut table, "default", step),
                refused(AuthError::UserNotFound)
            );
        }
        assert_eq!(
            call(&mut table, "beta", AddUser(user.into(), None)),
            refused(AuthError::UserExists)
        );
    }
    assert_eq!(
        call(&mut table, "beta", DeleteRole("app".into())),
        refused(AuthError::RoleNotFound)
    );
    assert!(set(&mut table, "bob", "on etcd=beta role=app").is_err());
    assert!(set(&mut table, "bob", "on role=root").is_err());
    set(&mut table, "default", "etcd=alpha").unwrap();
    assert_eq!(
        call(&mut table, "alpha", DeleteUser("default".into())),
        refused(AuthError::UserNotFound)
    );
    assert_eq!(
        call(&mut table, "alpha", Enable(true)),
        refused(AuthError::DefaultIsBound)
    );
}

fn a_user_whose_password_a_tenant_has_set_gets_no_other_keys_without_a_reset() {
    let mut table = with_ann();
    for rules in ["etcd=beta", "resetetcd", "resetpass resetetcd"] {
        assert!(
            set(&mut table, "ann", rules).unwrap_err().contains("reset"),
            "{rules}"
        );
    }
    set(&mut table, "ann", "reset on etcd=beta").unwrap();
    assert_eq!(table.get(b"ann").unwrap().passwords(), Some(0));
    set(&mut table, "bob", "on etcd=alpha role=app role=root").unwrap();
    set(&mut table, "bob", "etcd=beta").unwrap();
    assert_eq!(table.get(b"bob").unwrap().roles().count(), 0);
}

fn the_roles_end_with_their_key_space() {
    let mut table = with_ann();
    let eviction = table.eviction(&name("alpha")).unwrap();
    apply(&mut table, eviction).unwrap();
    assert!(table.eviction(&name("alpha")).is_none());
    assert_eq!(table.roles_of(&name("alpha")).count(), 0);
    assert!(!may(&table, "ann", "alpha", "/a/1"));
}

fn a_dump_restores_the_roles() {
    let (dump, mut table) = (with_ann().dump(7), Table::default());
    let restored = Restored::read(&dump, &table, 7, Existing::Keep).unwrap();
    assert!(restored.cluster_version() > 0);
    apply(&mut table, Change::Restore(restored)).unwrap();
    assert_eq!(table, with_ann());
}

fn logins_are_demanded_only_while_a_root_can_undo_that() {
    let mut table = Table::default();
    assert_eq!(
        call(&mut table, "alpha", Enable(false)),
        refused(AuthError::AlwaysEnabled)
    );
    assert_eq!(
        call(&mut table, "default", Enable(true)),
        refused(AuthError::NoRootUser)
    );
    call(&mut table, "default", AddUser(ROOT.into(), None)).unwrap();
    assert_eq!(
        call(&mut table, "default", Enable(true)),
        refused(AuthError::NoRootRole)
    );
    call(&mut table, "default", GrantRole(ROOT.into(), ROOT.into())).unwrap();
    call(&mut table, "default", Enable(true)).unwrap();
    assert!(!table.is_open_to_etcd() && table.default_user().is_granted(KeySpace::Raw));
    assert_eq!(
        call(&mut table, "default", DeleteUser(ROOT.into())),
        refused(AuthError::Invalid)
    );
    call(&mut table, "default", Enable(false)).unwrap();
    call(&mut table, "default", DeleteUser(ROOT.into())).unwrap();
    assert_eq!(table, Table::default());
}

fn a_tenant_leaves_room_in_the_table() {
    let mut table = with_ann();
    let mut grant = |nth: u32| {
        call(
            &mut table,
            "alpha",
            GrantPermission("app".into(), prefix(&format!("{nth:8000}"))),
        )
    };
    assert_eq!(
        (0..).map(&mut grant).find(Result::is_err),
        Some(refused(AuthError::TooMany))
    );
    set(&mut table, "admin", &format!("on ~{}", "k".repeat(60_000))).unwrap();
    call(&mut table, "beta", AddRole("r".repeat(512))).unwrap();
    assert_eq!(
        call(&mut table, "beta", AddRole("r".repeat(513))),
        refused(AuthError::InvalidName)
    );
    call(&mut table, "alpha", DeleteRole("app".into())).unwrap();
}

fn a_change_ends_with_the_rights_of_its_caller() {
    let mut table = with_ann();
    call(&mut table, "alpha", GrantRole("ann".into(), ROOT.into())).unwrap();
    let waiting = AddUser("spare".into(), None)
        .within(&name("alpha"), table.get(b"ann").unwrap())
        .unwrap();
    apply(&mut table.clone(), waiting.clone()).unwrap();
    let eviction = table.eviction(&name("alpha")).unwrap();
    apply(&mut table, eviction).unwrap();
    assert_eq!(apply(&mut table, waiting), refused(AuthError::Denied));
}

fn auth_enable_is_restored_but_removes_no_password() {
    let (mut enabled, mut secured) = (Table::default(), Table::default());
    set(&mut enabled, ROOT, "on etcd=default role=root").unwrap();
    call(&mut enabled, "default", Enable(true)).unwrap();
    set(&mut secured, "default", ">pw").unwrap();
    let restored = |from: &Table, into: &Table, existing| {
        let mut table = into.clone();
        apply(
            &mut table,
            Change::Restore(Restored::read(&from.dump(7), into, 7, existing).unwrap()),
        )
        .unwrap();
        table
    };
    assert!(!restored(&enabled, &Table::default(), Existing::Keep).is_open_to_etcd());
    assert!(
        !restored(&enabled, &secured, Existing::Replace)
            .default_user()
            .is_open()
    );
    assert!(
        !restored(&secured, &enabled, Existing::Keep)
            .default_user()
            .is_open()
    );
}
