//! Derives the definition of an index from FT.INFO, of Redis or of Quorate. Equal indexes give equal arguments.
//!
//! FT.INFO does not show aliases, synonyms, PHONETIC, TEMPORARY or EF_RUNTIME.

use bytes::Bytes;
use quorate_client::resp::Reply;

use super::{Definition, Words};
use crate::item::parse;
use crate::link::{Link, LinkError, text_of};

/// The options of a field that have no value, in an order that Redis accepts.
const FLAGS: [&str; 8] = [
    "NOSTEM",
    "CASESENSITIVE",
    "WITHSUFFIXTRIE",
    "INDEXEMPTY",
    "INDEXMISSING",
    "SORTABLE",
    "UNF",
    "NOINDEX",
];

/// The names of a server's indexes, in order. The inner error is the server's refusal.
pub(crate) fn names(link: &mut Link) -> Result<Result<Vec<Bytes>, String>, LinkError> {
    match link.ask(&[b"FT._LIST"])? {
        Reply::Error(why) if !LinkError::is_transient(&why) => Ok(Err(why)),
        list => sorted(&list)
            .map(Ok)
            .ok_or_else(|| link.unexpected("FT._LIST", &list)),
    }
}

/// The inner error says why the definition is not known.
pub(crate) fn definition(link: &mut Link, name: &Bytes) -> Result<Result<Definition, String>, LinkError> {
    let arguments = match link.ask(&[b"FT.INFO", name])? {
        Reply::Error(why) if !LinkError::is_transient(&why) => return Ok(Err(why)),
        error @ Reply::Error(_) => return Err(link.unexpected("FT.INFO", &error)),
        info => arguments(&info).ok_or_else(|| "the reply to FT.INFO has an unknown form".to_owned()),
    };
    Ok(arguments.map(|arguments| Definition {
        name: name.clone(),
        arguments,
        aliases: Vec::new(),
    }))
}

/// Options such as NOFREQS are left out, since no answer of Quorate depends on them.
pub(super) fn arguments(info: &Reply) -> Option<Vec<Bytes>> {
    let (info, mut words) = (list(info)?, Words::default());
    let rule = list(value(info, "index_definition")?)?;
    words.option("ON", word(value(rule, "key_type")?)?);
    words.list("PREFIX", sorted(value(rule, "prefixes")?)?);
    for (name, option, default) in [
        ("filter", "FILTER", ""),
        ("default_language", "LANGUAGE", "english"),
        ("language_field", "LANGUAGE_FIELD", ""),
        ("score_field", "SCORE_FIELD", ""),
        ("payload_field", "PAYLOAD_FIELD", ""),
        ("indexes_all", "INDEXALL", "false"),
    ] {
        if let Some(given) = value(rule, name).and_then(word).filter(|given| given != default) {
            words.option(option, given);
        }
    }
    words.option("SCORE", float(value(rule, "default_score")?)?);
    if let Some(stop_words) = value(info, "stopwords_list") {
        words.list("STOPWORDS", sorted(stop_words)?);
    }
    words.word("SCHEMA");
    for attribute in list(value(info, "attributes")?)? {
        field(list(attribute)?, &mut words)?;
    }
    Some(words.0)
}

/// A field is described by pairs of a name and a value, and by flags.
fn field(attribute: &[Reply], words: &mut Words) -> Option<()> {
    let (head, rest) = attribute.split_at_checked(6)?;
    words.field(
        word(value(head, "identifier")?)?,
        word(value(head, "attribute")?)?,
    );
    let kind = word(value(head, "type")?)?;
    words.word(kind.clone());
    let after = |name: &str| rest.get(1 + rest.iter().position(|reply| text_of(reply) == name)?);
    if let Some(weight) = after("WEIGHT") {
        words.option("WEIGHT", float(weight)?);
    }
    if let Some(separator) = after("SEPARATOR").and_then(word).filter(|word| !word.is_empty()) {
        words.option("SEPARATOR", separator);
    }
    if kind == "VECTOR" {
        let mut options = Words::default();
        for (name, option) in [
            ("data_type", "TYPE"),
            ("dim", "DIM"),
            ("distance_metric", "DISTANCE_METRIC"),
            ("M", "M"),
            ("ef_construction", "EF_CONSTRUCTION"),
        ] {
            if let Some(given) = after(name) {
                options.option(option, word(given)?);
            }
        }
        words
            .0
            .extend([word(after("algorithm")?)?, options.0.len().to_string().into()]);
        words.0.extend(options.0);
    }
    let has = |flag: &&str| rest.iter().any(|reply| text_of(reply) == *flag);
    FLAGS.into_iter().filter(has).for_each(|flag| words.word(flag));
    Some(())
}

fn list(reply: &Reply) -> Option<&[Reply]> {
    match reply {
        Reply::Array(all) => Some(all),
        _ => None,
    }
}

fn value<'a>(pairs: &'a [Reply], name: &str) -> Option<&'a Reply> {
    let mut pairs = pairs.as_chunks::<2>().0.iter();
    pairs
        .find(|[key, _]| text_of(key) == name)
        .map(|[_, value]| value)
}

fn word(reply: &Reply) -> Option<Bytes> {
    match reply {
        Reply::Bulk(bytes) => Some(bytes.clone().into()),
        Reply::Simple(text) => Some(text.clone().into()),
        Reply::Int(number) => Some(number.to_string().into()),
        _ => None,
    }
}

fn sorted(reply: &Reply) -> Option<Vec<Bytes>> {
    let mut words: Vec<_> = list(reply)?.iter().map(word).collect::<Option<_>>()?;
    words.sort_unstable();
    Some(words)
}

/// Servers print a number with more or fewer digits, so it is rounded to 32 bits.
fn float(reply: &Reply) -> Option<String> {
    parse::<f32>(&word(reply)?).map(|number| number.to_string())
}
