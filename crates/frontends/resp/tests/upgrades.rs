//! A replica that does not know a command would refuse it while the others run it. So until the cluster has switched to a
//! command's version, no request may carry that command to a shard.

use quorate_model_redis::commands::{self, NEEDS_UPGRADE};
use quorate_proto::CLUSTER_VERSION_MIN;

use crate::client_support::{Harness, view};

#[test]
fn a_command_is_refused_until_the_cluster_has_its_version() {
    let is_new = |spec: &&commands::spec::Spec| spec.added.version() > CLUSTER_VERSION_MIN && !spec.is_inner;
    for spec in commands::all().filter(is_new) {
        let command = format!(
            "{}{}",
            spec.name,
            " a".repeat(spec.arity.unsigned_abs() as usize - 1)
        );
        for before in [
            "PING",
            "MULTI",
            "SELECT 1\r\nMULTI",
            "QUORATE MODE cluster\r\nMULTI",
        ] {
            let mut node = Harness::new(view(&[0, 8192]), 1);
            node.view.cluster_version = spec.added.version() - 1;
            node.line(&format!("{before}\r\n{command}\r\nEXEC"));
            assert!(node.take().is_empty(), "{before}, {command}");
            assert!(node.output().contains(NEEDS_UPGRADE), "{before}, {command}");
        }
    }
}
