//! A connection's routing settings: the selected database, which replicas may serve reads, and whether the node
//! forwards commands for other leaders (proxy mode) or answers MOVED (cluster mode).

use quorate_store::{ReadFrom, RouteMode};

use super::NodeView;
use super::numbering::Numbering;
use super::pipeline::PipelineOrder;

#[derive(Debug)]
pub(crate) struct Routing {
    /// `Proxy` is proxy mode, and `Redirect` cluster mode.
    pub(crate) mode: RouteMode,
    /// Whether the client has sent QUORATE MODE.
    pub(crate) has_chosen_mode: bool,
    /// Direct mode: commands on one slot are redirected, and commands on several are served.
    pub(crate) is_direct: bool,
    pub(crate) read_from: ReadFrom,
    /// What QUORATE ORDER has chosen in place of the node's setting.
    pub(crate) order: Option<PipelineOrder>,
    /// Maps the client's database numbers to the cluster's.
    pub(crate) numbering: Numbering,
    /// The selected database, by the cluster's database numbers, which may differ from the clients'.
    pub(crate) database: u8,
    /// The wall clock at which the client is assumed to have last learned which nodes lead shards.
    pub(crate) knows_leaders_ms: u64,
}

impl Routing {
    pub(crate) fn new(mode: RouteMode, wall_ms: u64) -> Self {
        Self {
            mode,
            has_chosen_mode: false,
            is_direct: false,
            read_from: ReadFrom::Leader,
            order: None,
            numbering: Numbering::default(),
            database: 0,
            knows_leaders_ms: wall_ms,
        }
    }

    /// Sets the mode and numbering, and selects the database that the client calls 0.
    pub(crate) fn reset(&mut self, mode: RouteMode, numbering: Numbering) {
        (self.mode, self.numbering, self.database) = (mode, numbering, numbering.real(0));
        self.is_direct = false;
    }

    /// Applies a QUORATE MODE.
    pub(crate) fn choose(&mut self, mode: RouteMode, numbering: Numbering) {
        // Cluster clients can only use database 0.
        if mode == RouteMode::Redirect || numbering != self.numbering {
            self.reset(mode, numbering);
        }
        (self.mode, self.has_chosen_mode, self.is_direct) = (mode, true, false);
    }

    /// How strictly the connection's pipelines are ordered. A cluster client divides its pipelines among the nodes, so
    /// no node could order them across slots.
    #[inline]
    pub(crate) fn pipeline_order(&self, node: &NodeView) -> PipelineOrder {
        match self.mode {
            RouteMode::Proxy => self.order.unwrap_or(node.config.pipeline_order),
            RouteMode::Redirect => PipelineOrder::Slot,
        }
    }

    /// Whether the client has learned the leaders at this time or later.
    pub(crate) fn knows_leaders_of(&self, wall_ms: u64) -> bool {
        self.knows_leaders_ms >= wall_ms
    }

    /// Whether commands may use keys of several slots.
    #[inline]
    pub(crate) fn allows_cross_shard(&self) -> bool {
        self.mode == RouteMode::Proxy || self.is_direct
    }
}
