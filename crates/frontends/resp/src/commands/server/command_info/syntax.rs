//! Writes a command's tree of arguments as COMMAND DOCS does, from which redis-cli makes its help and hints, and as lines of help.

use quorate_model_redis::commands::spec::syntax::Argument;
pub(super) use quorate_model_redis::commands::spec::syntax::parse;

use super::manual::ArgumentHelp;
use crate::wire::Writer;

pub(super) fn help(argument: &Argument) -> ArgumentHelp {
    ArgumentHelp {
        text: text(argument),
        forms: forms(argument),
        is_optional: argument.is_optional,
        is_multiple: argument.is_multiple,
    }
}

fn text(argument: &Argument) -> String {
    let parts: Vec<String> = argument.parts.iter().map(text).collect();
    let value = match argument.kind {
        "pure-token" => String::new(),
        "oneof" => parts.join("|"),
        "block" => parts.join(" "),
        _ => argument.name.to_owned(),
    };
    let once = format!("{} {value}", argument.token).trim().to_owned();
    let whole = match (argument.is_multiple, argument.repeats_token) {
        (false, _) => once,
        (true, false) => format!("{once} [{value} ...]"),
        (true, true) => format!("{once} [{once} ...]"),
    };
    if argument.is_optional {
        format!("[{whole}]")
    } else {
        whole
    }
}

fn forms(argument: &Argument) -> Vec<Vec<&'static str>> {
    let mut all = match argument.kind {
        "pure-token" => vec![vec![]],
        "oneof" => argument.parts.iter().flat_map(forms).collect(),
        "block" => {
            // The first part is included even if it is optional, so that no form is empty.
            let parts = argument
                .parts
                .iter()
                .enumerate()
                .filter(|(at, part)| *at == 0 || !part.is_optional);
            vec![parts.flat_map(|(_, part)| forms(part).swap_remove(0)).collect()]
        }
        _ => vec![vec![argument.name]],
    };
    if !argument.token.is_empty() {
        all.iter_mut().for_each(|form| form.insert(0, argument.token));
    }
    all
}

fn write(argument: &Argument, writer: &mut Writer<'_>) {
    let is_key = argument.kind == "key" || argument.key_spec > 0;
    let texts = [("token", argument.token), ("since", argument.since)];
    let texts = texts.iter().filter(|(_, text)| !text.is_empty());
    let flags = [
        (argument.is_optional, "optional"),
        (argument.is_multiple, "multiple"),
        (argument.repeats_token, "multiple_token"),
    ];
    let flags = flags.iter().filter(|(is_set, _)| *is_set);
    let has_flags = argument.is_optional || argument.is_multiple;
    let fields = 2 + usize::from(is_key) + texts.clone().count() + usize::from(has_flags);
    writer.map(fields + usize::from(!argument.parts.is_empty()));
    writer.bulk(b"name");
    writer.bulk(argument.name.to_ascii_lowercase().as_bytes());
    writer.bulk(b"type");
    writer.bulk(argument.kind.as_bytes());
    if is_key {
        writer.bulk(b"key_spec_index");
        writer.int(i64::from(argument.key_spec));
    }
    for (field, text) in texts {
        writer.bulk(field.as_bytes());
        writer.bulk(text.as_bytes());
    }
    if has_flags {
        writer.bulk(b"flags");
        writer.set(flags.clone().count());
        flags.for_each(|(_, flag)| writer.simple(flag));
    }
    if !argument.parts.is_empty() {
        writer.bulk(b"arguments");
        write_arguments(&argument.parts, writer);
    }
}

pub(super) fn write_arguments(arguments: &[Argument], writer: &mut Writer<'_>) {
    writer.array(arguments.len());
    arguments.iter().for_each(|argument| write(argument, writer));
}
