//! The layout of a development cluster: which nodes it has, and their roles and groups.
//!
//! A node has the role *controller* (it may hold the shard that manages the cluster), *store* (it may hold data), or
//! both. A *group* is a set of stores to which shards are assigned, not a Raft group.

use clap::Args;
use serde::{Deserialize, Serialize};

/// Nodes of each kind, as asked for.
#[derive(Args, Clone, Copy, Default, Debug)]
pub(super) struct LayoutArgs {
    /// Number of nodes that only run the controller; the others then only hold data [default: 0, all nodes do both]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(0..=9))]
    pub(super) controllers: Option<u16>,
    /// Number of groups of stores; the groups share the shards [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(super) groups: Option<u16>,
    /// Number of stores in each group [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(super) stores: Option<u16>,
}

/// Nodes of each kind.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct Layout {
    /// Nodes with the controller role alone: the first ones.
    controllers: u16,
    /// Groups of stores.
    groups: u16,
    /// Stores of each group.
    stores: u16,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            controllers: 0,
            groups: 1,
            stores: 3,
        }
    }
}

impl Layout {
    /// The layout that the flags ask for. A missing flag takes its value from `base`.
    pub(super) fn of(asked: LayoutArgs, base: Self) -> Self {
        Self {
            controllers: asked.controllers.unwrap_or(base.controllers),
            groups: asked.groups.unwrap_or(base.groups),
            stores: asked.stores.unwrap_or(base.stores),
        }
    }

    /// The number of nodes. Their ids count from 1.
    pub(super) fn nodes(self) -> u16 {
        self.controllers + self.groups * self.stores
    }

    /// The number of groups.
    pub(super) fn groups(self) -> u16 {
        self.groups
    }

    /// The number of nodes that form the cluster together. The others join one by one, so that each gets the right id.
    pub(super) fn first_members(self) -> u16 {
        if self.controllers > 0 { 1 } else { self.stores }
    }

    /// The value of `--roles` for a node.
    pub(super) fn roles(self, id: u16) -> &'static str {
        match (self.controllers, self.group(id)) {
            (0, _) => "controller,store",
            (_, None) => "controller",
            (_, Some(_)) => "store",
        }
    }

    /// The group of a node, counted from 1. `None` for a controller.
    pub(super) fn group(self, id: u16) -> Option<u16> {
        let place = id.checked_sub(self.controllers + 1)?;
        Some(place / self.stores + 1)
    }

    /// The nodes of a group.
    pub(super) fn members(self, group: u16) -> impl Iterator<Item = u16> {
        (1..=self.nodes()).filter(move |id| self.group(*id) == Some(group))
    }
}

impl std::fmt::Display for Layout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            controllers,
            groups,
            stores,
        } = self;
        write!(
            f,
            "{controllers} controllers and {groups} groups of {stores} stores"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_have_roles_and_groups_by_their_ids() {
        let layout = Layout {
            controllers: 3,
            groups: 2,
            stores: 3,
        };
        assert_eq!((layout.nodes(), layout.first_members()), (9, 1));
        let groups: Vec<u16> = (1..=9).map(|id| layout.group(id).unwrap_or(0)).collect();
        assert_eq!(groups, [0, 0, 0, 1, 1, 1, 2, 2, 2]);
        assert_eq!(layout.members(2).collect::<Vec<_>>(), [7, 8, 9]);
        assert_eq!((layout.roles(3), layout.roles(4)), ("controller", "store"));

        let usual = Layout::default();
        assert_eq!((usual.nodes(), usual.first_members()), (3, 3));
        assert_eq!(usual.roles(1), "controller,store");
        assert_eq!(usual.group(1), Some(1));
    }
}
