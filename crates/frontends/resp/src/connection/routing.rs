//! Where a connection's commands go: into which database, and whether the node forwards or redirects them.

use quorate_store::{ReadFrom, RouteMode};

use super::numbering::Numbering;

#[derive(Debug)]
pub(crate) struct Routing {
    mode: RouteMode,
    has_chosen_mode: bool,
    is_direct: bool,
    read_from: ReadFrom,
    numbering: Numbering,
    database: u8,
    /// The wall clock at which the client is taken to have learnt which nodes lead shards.
    knows_leaders_ms: u64,
}

impl Routing {
    pub(crate) fn new(mode: RouteMode, wall_ms: u64) -> Self {
        Self {
            mode,
            has_chosen_mode: false,
            is_direct: false,
            read_from: ReadFrom::Leader,
            numbering: Numbering::default(),
            database: 0,
            knows_leaders_ms: wall_ms,
        }
    }

    pub(crate) fn mode(&self) -> RouteMode {
        self.mode
    }

    /// Whether the client has sent QUORATE MODE.
    pub(crate) fn has_chosen_mode(&self) -> bool {
        self.has_chosen_mode
    }

    /// Whether it is redirected only for commands on one slot, and others are served.
    pub(crate) fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Holds until the next choice of a mode.
    pub(crate) fn make_direct(&mut self) {
        self.is_direct = true;
    }

    pub(crate) fn read_from(&self) -> ReadFrom {
        self.read_from
    }

    pub(crate) fn set_read_from(&mut self, read_from: ReadFrom) {
        self.read_from = read_from;
    }

    pub(crate) fn numbering(&self) -> Numbering {
        self.numbering
    }

    /// The selected database, as the cluster counts.
    pub(crate) fn database(&self) -> u8 {
        self.database
    }

    pub(crate) fn select(&mut self, database: u8) {
        self.database = database;
    }

    /// Begins anew, in the first database of this numbering.
    pub(crate) fn reset(&mut self, mode: RouteMode, numbering: Numbering) {
        (self.mode, self.numbering, self.database) = (mode, numbering, numbering.real(0));
        self.is_direct = false;
    }

    /// Takes the client's own choice.
    pub(crate) fn choose(&mut self, mode: RouteMode, numbering: Numbering) {
        // Cluster clients know no other database than the first.
        if mode == RouteMode::Redirect || numbering != self.numbering {
            self.reset(mode, numbering);
        }
        (self.mode, self.has_chosen_mode, self.is_direct) = (mode, true, false);
    }

    /// Whether the client was told of the leaders at this time or later.
    pub(crate) fn knows_leaders_of(&self, wall_ms: u64) -> bool {
        self.knows_leaders_ms >= wall_ms
    }

    pub(crate) fn learn_leaders(&mut self, wall_ms: u64) {
        self.knows_leaders_ms = wall_ms;
    }
}
