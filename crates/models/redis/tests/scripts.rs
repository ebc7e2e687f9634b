//! What a script may call while the cluster is being upgraded.

use bytes::Bytes;
use quorate_model_redis::scripts::{self, Runner, ScriptCall, ScriptMode, Setting, Shard};
use quorate_model_redis::{KeyEvents, Space, Txn, commands};
use quorate_proto::{CLUSTER_VERSION_MAX, Library, Reply, Run, Token};
use quorate_storage::engine::{ModelDisk, ModelEngine};

use crate::redis::line;

/// A fake interpreter, whose scripts run their arguments as a command.
struct Caller;

impl Runner for Caller {
    fn compile(&mut self, _digest: &[u8], _source: &[u8]) -> Result<(), Vec<u8>> {
        Ok(())
    }

    fn run(
        &mut self,
        call: &ScriptCall<'_>,
        _source: &[u8],
        shard: &mut Shard<'_, '_>,
    ) -> Result<Reply, Vec<u8>> {
        let mut args = call.args.to_vec();
        commands::correct(&mut args);
        Ok(shard.call(args).unwrap())
    }

    fn describe(&mut self, _code: &[u8]) -> Result<Library, Vec<u8>> {
        unreachable!()
    }

    fn has_time(&self) -> bool {
        true
    }
}

/// A call of a script whose text does not matter.
pub(crate) fn call_with(args: &[Bytes]) -> ScriptCall<'_> {
    static TEXT: Bytes = Bytes::from_static(b"text");
    ScriptCall {
        caller: &TEXT,
        function: None,
        source: Some(&TEXT),
        mode: ScriptMode::Run,
        digest: &TEXT,
        keys: &[],
        args,
    }
}

fn error_of(command: &str, cluster_version: u16) -> Option<Bytes> {
    let args = &line(command);
    let call = call_with(args);
    let run = Run {
        keys: Vec::new(),
        commands: vec![call.command()],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    };
    let setting = Setting {
        budget: quorate_model_redis::Budget::UNLIMITED,
        temporaries: None,
        counts: &Default::default(),
        adds_data: &Default::default(),
        is_out_of_space: false,
        awaited: None,
        spaces: Space(1).into(),
        time: 1u64.into(),
        key_events: KeyEvents::default(),
        cluster_version,
        receivers: &|_, _| 0,
    };
    let engine = ModelEngine::open(&ModelDisk::new()).unwrap();
    let ran = scripts::run(
        &Txn::new(&engine),
        setting,
        (0, 0, &Default::default()),
        &run,
        &mut Caller,
    )
    .unwrap()
    .unwrap();
    match ran.reply.tokens().next() {
        Some(Token::Error(text)) => Some(text),
        _ => None,
    }
}

#[test]
fn a_script_calls_commands_and_options_that_are_newer_than_redis_7() {
    for command in NEWER {
        assert_eq!(error_of(command, CLUSTER_VERSION_MAX), None, "{command}");
    }
}

const NEWER: &[&str] = &["hgetdel k fields 1 a", "zrank k a withscore", "set k 1 ifeq 2"];
