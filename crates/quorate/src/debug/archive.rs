//! `debug archive`: prints an archive's checkpoints, or the records of one of its pieces.
//!
//! An archive is a sequence of numbered objects (*pieces*) with the shards' snapshots (*bases*) and log
//! entries. A *checkpoint* marks pieces that have a base of every shard, where a restore can begin.

use std::path::PathBuf;

use clap::Args;
use quorate_archive::replay::format_time;
use quorate_archive::{Catalog, Piece};
use quorate_proto::{ArchiveRecord, decode_archive_record, decode_archive_state};
use quorate_store::inspect::LoggedEntry;

use super::text::entry_line;
use crate::archive::{S3Args, about, block_on};
use crate::cli::Failure;

#[derive(Args, Debug)]
pub(super) struct ArchiveArgs {
    /// A directory, or s3://BUCKET/PREFIX
    destination: PathBuf,
    /// Print the records of this piece
    #[arg(long, value_name = "N")]
    piece: Option<u64>,
    #[command(flatten)]
    s3: S3Args,
}

pub(super) fn run(args: &ArchiveArgs) -> Result<(), Failure> {
    let archive = args.s3.open_or_new(&args.destination)?;
    block_on(async {
        let catalog = archive.catalog().await.map_err(|error| about(&archive, error))?;
        let Some(number) = args.piece else {
            print_catalog(&catalog);
            return Ok(());
        };
        let piece = archive
            .reader(&catalog, number)
            .next()
            .await
            .map_err(|error| about(&archive, error))?;
        print_piece(&piece.ok_or_else(|| about(&archive, format!("the newest piece is {}", catalog.last)))?);
        Ok(())
    })
}

fn print_catalog(catalog: &Catalog) {
    println!("archive of cluster {}", catalog.cluster);
    for checkpoint in &catalog.checkpoints {
        let (first, whole, from) = (
            checkpoint.first,
            checkpoint.whole,
            format_time(checkpoint.from_ms),
        );
        println!("checkpoint in pieces {first} to {whole}, for times from {from}");
    }
    catalog.damaged.iter().for_each(|error| println!("{error}"));
    println!(
        "newest piece {}, up to {}",
        catalog.last,
        format_time(catalog.time_ms)
    );
}

fn print_piece(piece: &Piece) {
    println!("piece {}, up to {}", piece.number, format_time(piece.time_ms));
    for record in &piece.records {
        match decode_archive_record(record) {
            Ok(ArchiveRecord::Entries { shard, entries }) => {
                for entry in &entries {
                    println!(
                        "shard {shard}: {}",
                        entry_line(&LoggedEntry::new(entry), u64::MAX)
                    );
                }
            }
            Ok(ArchiveRecord::Rows {
                shard,
                pairs,
                is_last,
            }) => {
                let which = if is_last { "the last " } else { "" };
                println!("shard {shard}: {which}{} bytes of its base", pairs.len());
            }
            // The hashes of the passwords are left out.
            Ok(ArchiveRecord::Users { .. }) => println!("the users"),
            Ok(other) => println!("{other:?}"),
            Err(error) => println!("unreadable: {error}"),
        }
    }
    if let Ok(state) = decode_archive_state(&piece.state) {
        println!("{state:?}");
    }
}
