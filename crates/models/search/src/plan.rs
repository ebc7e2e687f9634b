//! What FT.SEARCH and FT.AGGREGATE compute, once their arguments are resolved against a schema.
//!
//! Both are pipelines. Each match becomes a *row* of values, one for each *column*, and the rows pass through *stages*
//! (`aggregate`). Shards run the first stage, and the client's node merges their results and runs the others. Node and shards
//! each make the same plan from the same arguments.

use bytes::Bytes;

use crate::aggregate::{Arrangement, End, Grouping, Reducer, Stage, Table, Transform};
use crate::args::Args;
use crate::command::{Aggregate, Clause, Command, Named, Options, Search, is_descending};
use crate::error::{Refusal, refuse, shown};
use crate::expression::Expression;
use crate::geo::Circle;
use crate::hits::Hits;
use crate::number::float;
use crate::query::{Node, Query};
use crate::rounds::Resume;
use crate::rows::{Id, SORT_KEY, id_of, item_name};
use crate::schema::{Kind, Schema, Source};
use crate::scoring::Formula;
use crate::sorting::Top;

/// The column of the document's key. It breaks the ties of every sort.
pub(crate) const KEY: usize = 0;

const COLUMNS_MAX: usize = 1024;
/// The most properties of a GROUPBY or a SORTBY.
const PROPERTIES_MAX: usize = 64;
/// The rows of a SORTBY without MAX or LIMIT, as in Redis.
const SORTED_ROWS: usize = 10;

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) query: Query,
    /// Present if a column has scores.
    pub(crate) formula: Option<Formula>,
    /// INKEYS, in order.
    pub(crate) only: Option<Vec<Id>>,
    /// The first document to consider, if a cursor continues.
    pub(crate) from: Id,
    pub(crate) columns: Vec<Origin>,
    /// What is read of each matching document.
    pub(crate) identifiers: Vec<Bytes>,
    /// At least one.
    pub(crate) stages: Vec<Stage>,
}

/// Where the values of a column come from.
#[derive(Debug)]
pub(crate) enum Origin {
    Key,
    Score,
    /// With its place in [`Query::distances`].
    Distance(usize),
    /// The item of this name in the document's entry, which is a number or a text. A number has its field.
    Number(u16, Vec<u8>),
    Text(Vec<u8>),
    /// The document, with the place in [`Plan::identifiers`].
    Document(usize),
    /// Like `Document`, but a JSON array of all that the path matches, where that has only the first.
    Matches(usize),
    /// All fields of a hash, as a list of names and values.
    Fields,
    /// A stage.
    Computed,
}

/// How the rows become a reply.
#[derive(Debug)]
pub(crate) enum Shape {
    Hits(Hits),
    Table(Table),
}

struct Builder<'a> {
    schema: &'a Schema,
    plan: Plan,
    /// The columns that have names, in the order of the reply.
    named: Vec<(Bytes, usize)>,
    /// The column of LOAD *.
    fields: Option<usize>,
    loads_all: bool,
    /// The transforms of the next stage.
    transforms: Vec<Transform>,
    /// The stage that a SORTBY or LIMIT completes.
    arranged: Option<usize>,
    is_grouped: bool,
}

impl Plan {
    /// `None` for a command that selects no documents.
    pub(crate) fn new(
        command: &Command<'_>,
        schema: &Schema,
        resume: Option<Resume>,
    ) -> Result<Option<(Self, Shape)>, Refusal> {
        match command {
            Command::Search(options, search) => Self::of_search(options, search, schema).map(Some),
            Command::Aggregate(options, aggregate) => {
                Self::of_aggregate(options, aggregate, schema, resume).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// If the first stage only keeps the first rows by a number that has postings, which those are.
    pub(crate) fn top(&self, schema: &Schema) -> Option<Top> {
        let (End::Arrange(arrangement), []) = (&self.stages[0].end, &self.stages[0].transforms[..]) else {
            return None;
        };
        let &(column, is_descending) = arrangement.order.first()?;
        match self.columns[column] {
            Origin::Number(field, _) if schema.fields[usize::from(field)].is_indexed => Some(Top {
                field,
                is_descending,
                count: arrangement.end(),
            }),
            _ => None,
        }
    }

    fn of_search(
        options: &Options<'_>,
        search: &Search<'_>,
        schema: &Schema,
    ) -> Result<(Self, Shape), Refusal> {
        let mut builder = Builder::new(options, schema)?;
        builder.add_filters(search)?;
        builder.plan.only = search.keys.map(|keys| {
            let mut ids = Vec::from_iter(keys.iter().map(|key| id_of(key)));
            ids.sort_unstable();
            ids.dedup();
            ids
        });
        let (distances, nearest) = (builder.named.clone(), builder.plan.query.nearest.as_ref());
        let nearest = nearest.map(|nearest| (distances[nearest.distance].1, false));
        let sorted = search
            .order
            .map(|(name, descends)| builder.find(name, "schema").map(|column| (column, descends)));
        let sorted = sorted.transpose()?;
        let needs_scores = search.count > 0 && (search.has_scores || sorted.or(nearest).is_none());
        let score = needs_scores
            .then(|| builder.add_score(options.formula))
            .transpose()?;
        let order = sorted.or(nearest).or(score.map(|score| (score, true)));
        builder.end_stage(End::Arrange(Arrangement {
            order: order.into_iter().chain([(KEY, false)]).collect(),
            offset: if search.count > 0 { search.offset } else { 0 },
            count: search.count,
        }));
        let columns = (score, sorted.map(|(column, _)| column), distances);
        Ok((
            builder.plan,
            Shape::Hits(Hits::new(search, schema, options.syntax.dialect, columns)),
        ))
    }

    fn of_aggregate(
        options: &Options<'_>,
        aggregate: &Aggregate<'_>,
        schema: &Schema,
        resume: Option<Resume>,
    ) -> Result<(Self, Shape), Refusal> {
        let mut builder = Builder::new(options, schema)?;
        if aggregate.has_scores {
            let score = builder.add_score(options.formula)?;
            builder.name(Bytes::from_static(b"__score"), score);
        }
        aggregate
            .clauses
            .iter()
            .try_for_each(|clause| builder.add_clause(clause))?;
        let paging = resume.map(|resume| resume.paging).or(aggregate.cursor);
        // If no stage needs all rows, each page of a cursor is a query of its own, and nothing is kept in between.
        let page = paging.filter(|_| builder.plan.stages.is_empty());
        if builder.plan.stages.is_empty() || !builder.transforms.is_empty() {
            builder.end_stage(End::Arrange(Arrangement::first(
                page.map_or(usize::MAX, |page| page.rows),
            )));
        }
        builder.plan.from = resume.map_or(0, |resume| resume.from);
        if options.syntax.dialect >= 3 && schema.source == Source::Json && !builder.is_grouped {
            builder.show_all_matches()?;
        }
        let table = Table {
            prefixes: schema.prefixes.clone(),
            named: builder.named,
            fields: builder.fields,
            paging,
            is_streamed: page.is_some(),
        };
        Ok((builder.plan, Shape::Table(table)))
    }
}

impl<'a> Builder<'a> {
    fn new(options: &Options<'_>, schema: &'a Schema) -> Result<Self, Refusal> {
        let query = Query::parse(options.query, options.syntax, schema)?;
        let distances = (0..query.distances.len()).map(Origin::Distance);
        let nearest = query.nearest.as_ref().map(|nearest| Arrangement {
            order: vec![(1 + nearest.distance, false), (KEY, false)],
            ..Arrangement::first(nearest.count)
        });
        let mut builder = Self {
            schema,
            named: query.distances.iter().cloned().zip(1..).collect(),
            plan: Plan {
                formula: None,
                only: None,
                from: 0,
                columns: [Origin::Key].into_iter().chain(distances).collect(),
                identifiers: Vec::new(),
                stages: Vec::new(),
                query,
            },
            fields: None,
            loads_all: false,
            transforms: Vec::new(),
            arranged: None,
            is_grouped: false,
        };
        nearest
            .into_iter()
            .for_each(|nearest| builder.end_stage(End::Arrange(nearest)));
        Ok(builder)
    }

    /// FILTER and GEOFILTER of FT.SEARCH.
    fn add_filters(&mut self, search: &Search<'_>) -> Result<(), Refusal> {
        let bound = |text: &[u8]| match (
            text.strip_prefix(b"("),
            float(text.strip_prefix(b"(").unwrap_or(text)),
        ) {
            (excluded, Some(number)) => Ok((number, excluded.is_some())),
            (_, None) => Err(Refusal(format!("Bad range: {}", shown(text)))),
        };
        let mut parts = Vec::new();
        for [field, low, high] in &search.ranges {
            let (low, high) = (bound(low)?, bound(high)?);
            parts.push(
                self.schema
                    .field(field)
                    .map_or(Node::Nothing, |(field, _)| Node::between(field, low, high)),
            );
        }
        for [field, circle @ ..] in &search.circles {
            let circle = Circle::parse(circle.each_ref().map(|word| &word[..]))?;
            parts.push(
                self.schema
                    .field(field)
                    .map_or(Node::Nothing, |(field, _)| Node::Near(field, circle)),
            );
        }
        if !parts.is_empty() {
            let query = &mut self.plan.query;
            query.width += parts.len();
            parts.push(std::mem::replace(&mut query.root, Node::Nothing));
            query.root = Node::All(parts, None);
        }
        Ok(())
    }

    fn add_clause(&mut self, clause: &Clause<'_>) -> Result<(), Refusal> {
        match clause {
            Clause::Load(_) | Clause::LoadAll if self.is_grouped => {
                refuse!("LOAD cannot be applied after GROUPBY")
            }
            Clause::Group(words, _) | Clause::Sort(words, _)
                if words.iter().filter(|word| word.starts_with(b"@")).count() > PROPERTIES_MAX =>
            {
                refuse!("ERR GROUPBY and SORTBY take at most {PROPERTIES_MAX} properties")
            }
            Clause::Load(properties) => properties.iter().try_for_each(|property| self.load(property))?,
            Clause::LoadAll => self.load_all()?,
            Clause::Apply(named) => {
                let expression = self.expression(named.text)?;
                let column = self.add(Origin::Computed)?;
                self.name(named.alias.unwrap_or(named.text).clone(), column);
                self.transforms.push(Transform::Apply(expression, column));
            }
            Clause::Filter(text) => {
                let expression = self.expression(text)?;
                self.transforms.push(Transform::Filter(expression));
            }
            Clause::Group(properties, reducers) => self.group(properties, reducers)?,
            Clause::Sort(words, most) => {
                let (mut args, mut order) = (Args(words), Vec::new());
                while let Some(property) = args.next() {
                    order.push((
                        self.find(&with_sign(property, "SORTBY")?, "schema")?,
                        is_descending(&mut args),
                    ));
                }
                let arrangement = self.arrangement(|open| open.order.is_empty());
                arrangement.order = order.into_iter().chain([(KEY, false)]).collect();
                let limit = Some(arrangement.count).filter(|count| *count != usize::MAX);
                arrangement.count = most.filter(|most| *most > 0).or(limit).unwrap_or(SORTED_ROWS);
            }
            Clause::Limit(offset, count) => {
                let arrangement = self.arrangement(|_| true);
                (arrangement.offset, arrangement.count) = (*offset, (*count).min(usize::MAX - 1));
            }
        }
        Ok(())
    }

    /// As in Redis, a SORTBY and a LIMIT without a GROUPBY between them are one stage, at the place of the first.
    fn arrangement(&mut self, may_join: fn(&Arrangement) -> bool) -> &mut Arrangement {
        let open = self
            .arranged
            .filter(|at| matches!(&self.plan.stages[*at].end, End::Arrange(open) if may_join(open)));
        let at = open.unwrap_or_else(|| {
            self.end_stage(End::Arrange(Arrangement::first(usize::MAX)));
            self.plan.stages.len() - 1
        });
        self.arranged = Some(at);
        match &mut self.plan.stages[at].end {
            End::Arrange(arrangement) => arrangement,
            End::Group(_) => unreachable!("the stage was just checked or added"),
        }
    }

    fn group(&mut self, properties: &[Bytes], reducers: &[(Named<'_>, &[Bytes])]) -> Result<(), Refusal> {
        let (mut grouping, mut named) = (Grouping::default(), Vec::new());
        for property in properties {
            let name = with_sign(property, "GROUPBY")?;
            let column = *grouping.by.push_mut(self.find(&name, "schema")?);
            named.push((name, column));
        }
        for (function, arguments) in reducers {
            let reducer = Reducer::parse(function.text, arguments, &mut |name| {
                self.find(&without_sign(name), "schema")
            })?;
            let column = self.add(Origin::Computed)?;
            let generated = || {
                let arguments = Vec::from_iter(arguments.iter().map(without_sign)).join(&b',');
                [b"__generated_alias", &function.text[..], &arguments]
                    .concat()
                    .to_ascii_lowercase()
                    .into()
            };
            named.push((function.alias.cloned().unwrap_or_else(generated), column));
            grouping.reducers.push((reducer, column));
        }
        self.end_stage(End::Group(grouping));
        (self.named, self.fields, self.arranged, self.is_grouped) = (Vec::new(), None, None, true);
        named
            .into_iter()
            .for_each(|(name, column)| self.name(name, column));
        Ok(())
    }

    fn load(&mut self, property: &Named<'_>) -> Result<(), Refusal> {
        let name = without_sign(property.text);
        let column = match self.schema.field(&name) {
            _ if name == "__key" => KEY,
            // In JSON it may be an array, of which the entry has only the first number.
            Some((number, field))
                if matches!(field.kind, Kind::Numeric)
                    && (field.is_sortable || self.schema.source == Source::Hash) =>
            {
                self.add(Origin::Number(number, sort_key(number)))?
            }
            Some((_, field)) => self.add_document(&field.identifier)?,
            None => match self.column(&name) {
                Some(column) => column,
                None if self.schema.can_identify(&name) => self.add_document(&name)?,
                None => self.add(Origin::Computed)?,
            },
        };
        self.name(property.alias.cloned().unwrap_or(name), column);
        Ok(())
    }

    /// From the third dialect on, the reply has all matches of a JSON path. The steps still compute with the first.
    fn show_all_matches(&mut self) -> Result<(), Refusal> {
        for at in 0..self.named.len() {
            if let Origin::Document(path) = self.plan.columns[self.named[at].1] {
                self.named[at].1 = self.add(Origin::Matches(path))?;
            }
        }
        Ok(())
    }

    fn load_all(&mut self) -> Result<(), Refusal> {
        self.loads_all = true;
        match self.schema.source {
            Source::Hash => self.fields = Some(self.add(Origin::Fields)?),
            Source::Json => {
                let root = Bytes::from_static(b"$");
                let column = self.add_document(&root)?;
                self.name(root, column);
            }
        }
        Ok(())
    }

    fn expression(&mut self, text: &[u8]) -> Result<Expression, Refusal> {
        Expression::parse(text, &mut |name| self.find(name, "pipeline"))
    }

    /// The column of a property. One that was not loaded is loaded now, from the index if that has a copy.
    fn find(&mut self, name: &[u8], place: &str) -> Result<usize, Refusal> {
        if let Some(column) = self.column(name) {
            return Ok(column);
        }
        let own = Bytes::copy_from_slice(name);
        let column = match self.schema.field(name) {
            _ if self.is_grouped => refuse!("Property `{}` not loaded nor in pipeline", shown(name)),
            Some((number, field)) if matches!(field.kind, Kind::Numeric) => {
                let column = self.add(Origin::Number(number, sort_key(number)))?;
                // LOAD * returns the field with all its digits, unless a column has its name.
                if self.fields.is_some() && field.name == field.identifier {
                    return Ok(column);
                }
                column
            }
            Some((number, field)) if field.is_sortable && !self.loads_all => {
                self.add(Origin::Text(sort_key(number)))?
            }
            Some((_, field)) => self.add_document(&field.identifier)?,
            None if name == b"__key" => KEY,
            None if self.loads_all && self.schema.can_identify(name) => self.add_document(&own)?,
            None => refuse!("Property `{}` not loaded nor in {place}", shown(name)),
        };
        self.name(own, column);
        Ok(column)
    }

    fn column(&self, name: &[u8]) -> Option<usize> {
        self.named
            .iter()
            .find(|(own, _)| own == name)
            .map(|(_, column)| *column)
    }

    fn name(&mut self, name: Bytes, column: usize) {
        match self.named.iter_mut().find(|(own, _)| *own == name) {
            Some((_, old)) => *old = column,
            None => self.named.push((name, column)),
        }
    }

    fn add_score(&mut self, formula: Formula) -> Result<usize, Refusal> {
        self.plan.formula = Some(formula);
        self.add(Origin::Score)
    }

    fn add_document(&mut self, identifier: &Bytes) -> Result<usize, Refusal> {
        self.plan.identifiers.push(identifier.clone());
        self.add(Origin::Document(self.plan.identifiers.len() - 1))
    }

    fn add(&mut self, origin: Origin) -> Result<usize, Refusal> {
        if self.plan.columns.len() == COLUMNS_MAX {
            refuse!("ERR an aggregation has at most {COLUMNS_MAX} properties");
        }
        self.plan.columns.push(origin);
        Ok(self.plan.columns.len() - 1)
    }

    fn end_stage(&mut self, end: End) {
        let transforms = std::mem::take(&mut self.transforms);
        self.plan.stages.push(Stage { transforms, end });
    }
}

fn sort_key(field: u16) -> Vec<u8> {
    item_name(SORT_KEY, field, &[])
}

fn without_sign(property: &Bytes) -> Bytes {
    property.slice(usize::from(property.starts_with(b"@"))..)
}

/// The name of a property that must begin with `@`.
fn with_sign(property: &Bytes, option: &str) -> Result<Bytes, Refusal> {
    if !property.starts_with(b"@") {
        refuse!(
            "Bad arguments for {option}: Unknown property `{0}`. Did you mean `@{0}`?",
            shown(property)
        );
    }
    Ok(property.slice(1..))
}
