//! The commands that create, change and drop indexes and their aliases. They run in a cross-shard transaction, and write the
//! same rows of the catalog to every shard. The shards then fill or remove the index on their own (`tasks`).

use std::ops::Range;

use bytes::Bytes;
use quorate_model_common::{Space, Txn};

use crate::args::{Args, keyword};
use crate::catalog::{Catalog, CatalogRows, Listed, catalogs, stored_schema};
use crate::error::{Error, Refusal, refuse, shown};
use crate::rounds::encode;
use crate::schema::{Schema, Source};
use crate::tasks::Task;

/// Parses a JSON path.
type CheckPath = dyn Fn(&[u8]) -> Result<(), Error>;

const INDEXES_MAX: usize = 4096;
/// The names, aliases and prefixes of all indexes together.
const CATALOG_BYTES_MAX: usize = 1 << 20;

/// What FT.DROPINDEX does with the documents of the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dropping {
    /// It keeps them.
    IndexOnly,
    /// It deletes them (DD). The caller does that before it drops the index.
    WithDocuments,
}

impl Dropping {
    /// Reads the arguments that follow the name of the index.
    ///
    /// # Errors
    ///
    /// If there is any other than DD.
    pub fn parse(arguments: &[Bytes]) -> Result<Self, Refusal> {
        let mut args = Args(arguments);
        // Client libraries send an empty argument in the place of DD.
        let deletes = !args.take("") && args.take("DD");
        match args.next() {
            Some(word) => refuse!("Unknown argument `{}`", shown(word)),
            None if deletes => Ok(Self::WithDocuments),
            None => Ok(Self::IndexOnly),
        }
    }
}

/// Runs FT.CREATE, FT.ALTER, FT.DROPINDEX, FT.ALIASADD, FT.ALIASUPDATE or FT.ALIASDEL on the rows of all `shards`, which are
/// given by their slots. `id` is a random number. The user may read all keys with the prefixes `readable`, and may change no
/// index that has others.
///
/// # Errors
///
/// If the command is refused, in which case the caller rolls it back, or the storage engine fails.
pub fn define(
    txn: &mut Txn<'_>,
    (space, shards): (Space, &[Range<u16>]),
    (words, readable): (&[Bytes], &[Bytes]),
    id: u64,
    check_path: &CheckPath,
) -> Result<(), Error> {
    let (mut catalog, olds) = catalogs(txn, (space, shards))?;
    let before = catalog.clone();
    let shards = Vec::from_iter(shards.iter().map(|slots| CatalogRows::new(space, slots)));
    let mut args = Args(words);
    let command = keyword(args.value("FT")?);
    let name = args.value(&command)?;
    // A new index hides an alias of its name.
    if let Some(at) = catalog
        .find(name)
        .filter(|_| matches!(&*command, "FT.CREATE" | "FT.ALTER"))
    {
        catalog.0[at].check_readable(readable)?;
    }
    let defined = match &*command {
        "FT.CREATE" => Some(create(&mut catalog, name, args.0, id)?),
        "FT.ALTER" => {
            let Some(at) = catalog.find(name) else {
                refuse!("Unknown index name");
            };
            let index = &mut catalog.0[at];
            Some(alter(shards[0].arguments(txn, index.id)?, index, args)?)
        }
        "FT.DROPINDEX" => match catalog.find(name) {
            Some(at) => {
                catalog.0.remove(at);
                None
            }
            None => refuse!("Unknown Index name"),
        },
        _ => change_alias(&mut catalog, &command, name, args.next()).map(|()| None)?,
    };
    for (one, other) in [(&before, &catalog), (&catalog, &before)] {
        let is_same = |index: &&Listed| other.position(&index.name).is_ok_and(|at| other.0[at] == **index);
        let mut changed = one.0.iter().filter(|index| !is_same(index));
        changed.try_for_each(|index| index.check_readable(readable))?;
    }
    if catalog.0.len() > INDEXES_MAX || encode(&catalog).len() > CATALOG_BYTES_MAX {
        refuse!(
            "ERR a cluster has at most {INDEXES_MAX} indexes, with 1 MiB of names, aliases and prefixes together"
        );
    }
    if let Some(Defined { schema, .. }) = defined.as_ref().filter(|new| new.schema.source == Source::Json) {
        schema
            .identifiers
            .iter()
            .chain(&schema.payload_field)
            .try_for_each(|path| check_path(path))?;
    }
    for (rows, old) in shards.iter().zip(&olds) {
        rows.replace(txn, old, &catalog);
        if let Some(new) = &defined {
            txn.put(rows.definition(new.id), new.arguments.clone());
            if new.fills {
                txn.put(rows.task(new.id), encode(&Task::Fill(Bytes::new())));
            }
        }
    }
    Ok(())
}

/// A new definition of an index.
struct Defined {
    id: u64,
    schema: Schema,
    /// Encoded.
    arguments: Bytes,
    /// Whether the existing documents are indexed by it.
    fills: bool,
}

fn create(catalog: &mut Catalog, name: &Bytes, arguments: &[Bytes], id: u64) -> Result<Defined, Refusal> {
    let Err(at) = catalog.position(name) else {
        refuse!("Index already exists");
    };
    let schema = Schema::parse(arguments)?;
    let index = Listed {
        name: name.clone(),
        id,
        revision: 0,
        prefixes: schema.prefixes.clone(),
        aliases: Vec::new(),
    };
    catalog.0.insert(at, index);
    Ok(Defined {
        id,
        arguments: encode(&arguments),
        fills: !schema.skips_existing,
        schema,
    })
}

fn alter(mut arguments: Vec<Bytes>, index: &mut Listed, mut args: Args<'_>) -> Result<Defined, Error> {
    let fills = !args.take("SKIPINITIALSCAN");
    if !args.take("SCHEMA") || !args.take("ADD") {
        refuse!("ALTER must be followed by SCHEMA ADD");
    }
    let mut expected = stored_schema(&arguments)?;
    let first_new = expected.fields.len();
    expected.parse_fields(args)?;
    arguments.extend_from_slice(args.0);
    // Once appended, a field whose name is a keyword would be read as an option of the one before it.
    let is_same = |schema: &Schema| {
        schema.fields.len() == expected.fields.len()
            && schema.fields[first_new].identifier == expected.fields[first_new].identifier
    };
    let schema = Schema::parse(&arguments)?;
    if !is_same(&schema) {
        refuse!("ERR a field cannot be named like an option");
    }
    index.revision = index.revision.wrapping_add(1);
    Ok(Defined {
        id: index.id,
        schema,
        arguments: encode(&arguments),
        fills,
    })
}

fn change_alias(
    catalog: &mut Catalog,
    command: &str,
    alias: &Bytes,
    index: Option<&Bytes>,
) -> Result<(), Refusal> {
    match (command, catalog.position_of_alias(alias)) {
        ("FT.ALIASADD", Some(_)) => refuse!("Alias already exists"),
        ("FT.ALIASDEL", None) => refuse!("Alias does not exist"),
        (_, Some(at)) => catalog.0[at].aliases.retain(|own| own != alias),
        (_, None) => {}
    }
    match index.map(|name| catalog.position(name)) {
        Some(Ok(at)) => catalog.0[at].aliases.push(alias.clone()),
        Some(Err(_)) => refuse!("Unknown index name (or name is an alias itself)"),
        None => {}
    }
    Ok(())
}
