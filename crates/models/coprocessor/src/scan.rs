//! The first executor of every SQL query plan: it turns a stored key-value pair of a table or of an index into a row of values.
//!
//! A row's *handle* is its integer primary key, or else a hidden row id. A *datum* is one encoded value.

use bytes::Bytes;

use crate::codec::row::{self, Cell, Row};
use crate::codec::{datum, key};
use crate::error::{Error, Limit};
use crate::messages::{ColumnInfo, Decoder, UNSIGNED_FLAG};
use crate::value::{Type, Value};

/// The id of the hidden handle column, in a table without an integer primary key.
const HIDDEN_HANDLE: i64 = -1;
const MYSQL_BIT: i32 = 16;
const MYSQL_CHAR: i32 = 254;
const CHAR_LENGTH_MAX: i32 = 255;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Table,
    Index,
}

pub(crate) struct Scan {
    source: Source,
    pub(crate) columns: Vec<Column>,
    pub(crate) is_descending: bool,
    /// Whether the pairs' values must be read, and not only their keys.
    needs_values: bool,
}

pub(crate) struct Column {
    id: i64,
    value_type: Type,
    pub(crate) is_unsigned: bool,
    pub(crate) is_handle: bool,
    /// The declared length of a `CHAR` column, in characters.
    pub(crate) char_length: Option<usize>,
    /// The value in rows that were written before the column was added.
    default: Value<'static>,
}

impl Scan {
    pub(crate) fn new(
        source: Source,
        columns: Vec<Bytes>,
        is_descending: bool,
        decoder: &mut Decoder,
    ) -> Result<Self, Error> {
        Limit::Columns.check(columns.len())?;
        let columns = columns
            .into_iter()
            .map(|column| Column::new(&decoder.decode(column)?));
        let columns: Vec<_> = columns.collect::<Result<_, _>>()?;
        let needs_values = match source {
            Source::Table => columns.iter().any(|column| !column.is_handle),
            Source::Index => columns.last().is_some_and(|column| column.is_handle),
        };
        Ok(Self {
            source,
            columns,
            is_descending,
            needs_values,
        })
    }

    pub(crate) fn is_of_table(&self) -> bool {
        self.source == Source::Table
    }

    pub(crate) fn needs_values(&self) -> bool {
        self.needs_values
    }

    /// The values of the scan's columns. Strings are borrowed where the encoding allows it.
    pub(crate) fn row<'a>(&'a self, key: &'a [u8], value: &'a [u8]) -> Result<Vec<Value<'a>>, Error> {
        let mut values = Vec::with_capacity(self.columns.len());
        match self.source {
            Source::Table => {
                let handle = key::handle(key)?;
                let row = if self.needs_values {
                    Row::parse(value)?
                } else {
                    Row::default()
                };
                for column in &self.columns {
                    values.push(column.in_row(handle, &row)?);
                }
            }
            Source::Index => {
                let mut datums = key::index_datums(key)?;
                for (at, column) in self.columns.iter().enumerate() {
                    // An entry of a unique index has its handle in the value, unless one of its columns is NULL.
                    let is_in_value = datums.is_empty() && column.is_handle && at + 1 == self.columns.len();
                    values.push(if is_in_value {
                        column.int(datum::uint(value)?)
                    } else {
                        column.checked(datum::decode(&mut datums)?)?
                    });
                }
            }
        }
        Ok(values)
    }
}

impl Column {
    fn new(info: &ColumnInfo) -> Result<Self, Error> {
        let is_handle = info.pk_handle || info.column_id == HIDDEN_HANDLE;
        // The numbers are MySQL's.
        let value_type = match info.tp {
            _ if is_handle => Type::Int,
            1..=3 | 8 | 9 | 13 | MYSQL_BIT => Type::Int,
            4 | 5 => Type::Real,
            15 | 249..=254 => Type::Bytes,
            // TinySQL lets a table have decimals, dates and so on, but can store only NULL in them.
            _ => Type::Null,
        };
        let mut column = Self {
            id: info.column_id,
            value_type,
            is_unsigned: info.flag & UNSIGNED_FLAG != 0 || info.tp == MYSQL_BIT,
            is_handle,
            char_length: (info.tp == MYSQL_CHAR).then(|| info.length.clamp(0, CHAR_LENGTH_MAX) as usize),
            default: Value::Null,
        };
        if !info.default_val.is_empty() {
            let default = datum::decode(&mut &info.default_val[..]).and_then(|value| column.checked(value));
            column.default = default.map_err(Error::in_request)?.into_owned();
        }
        Ok(column)
    }

    fn in_row<'a>(&'a self, handle: i64, row: &Row<'a>) -> Result<Value<'a>, Error> {
        if self.is_handle {
            return Ok(self.int(handle as u64));
        }
        Ok(match (row.cell(self.id), self.value_type) {
            (Cell::Absent, _) => self.default.borrowed(),
            (Cell::Null, _) => Value::Null,
            (Cell::Value(_), Type::Null) => {
                return Err(Error::Data("a value has a type that is not supported"));
            }
            (Cell::Value(cell), Type::Int) => self.int(row::int(cell, self.is_unsigned)?),
            (Cell::Value(cell), Type::Real) => Value::Real(datum::real(cell)?),
            (Cell::Value(cell), Type::Bytes) => Value::Bytes(cell.into()),
        })
    }

    /// Checks a datum's type, because TinySQL would take the bits of any type for those of the column's.
    fn checked<'a>(&self, value: Value<'a>) -> Result<Value<'a>, Error> {
        match value {
            // An unsigned handle is stored as the signed integer with the same bits.
            Value::Int(int) if self.value_type == Type::Int => Ok(self.int(int as u64)),
            value if value.is_null() || value.value_type() == self.value_type => Ok(value),
            _ => Err(Error::Data("a datum does not have its column's type")),
        }
    }

    fn int(&self, bits: u64) -> Value<'static> {
        Value::Int(if self.is_unsigned {
            bits.into()
        } else {
            (bits as i64).into()
        })
    }
}
