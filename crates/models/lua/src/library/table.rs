//! Replacements for those functions of Lua's `table` library that loop, so that they count their steps against the
//! script's time limit. `set_at` counts one for each element that it sets. A table with only a few keys can make `#`
//! return a billion.

use crate::raise::{Done, Raise, Returned};
use crate::sandbox::refuse_read_only;
use crate::vm::{Builtin, Kind, Stack};

/// The table is always the first argument.
const LIST: i32 = 1;
/// The stack index of the comparison function of `table.sort`.
const ORDER: i32 = 2;

pub(super) fn open(stack: &mut Stack<'_>, library: i32) -> Done {
    stack.set_functions(
        library,
        &[
            ("insert", insert),
            ("remove", remove),
            ("sort", sort),
            ("foreachi", foreachi),
        ],
    )?;
    stack.push_environment()?;
    stack.get_field(stack.top(), "next")?;
    let next = stack.top();
    stack.set_field(library, "foreach", |stack| stack.push_closure(foreach, &[next]))
}

fn length(stack: &Stack<'_>) -> Done<i32> {
    stack.expect(LIST, Kind::Table).map(|()| stack.length(LIST))
}

fn copy(stack: &mut Stack<'_>, from: i32, to: i32) -> Done {
    stack.get_at(LIST, from)?;
    stack.set_at(LIST, to)
}

fn insert(stack: &mut Stack<'_>) -> Returned {
    let end = length(stack)?.wrapping_add(1);
    let value = stack.top();
    let index = match value {
        2 => end,
        3 => stack.integer_argument(2)? as i32,
        _ => return Err(Raise::placed("wrong number of arguments to 'insert'")),
    };
    refuse_read_only(stack, LIST)?;
    (index..end)
        .rev()
        .try_for_each(|from| copy(stack, from, from + 1))?;
    stack.push_copy(value)?;
    stack.set_at(LIST, index).map(|()| 0)
}

fn remove(stack: &mut Stack<'_>) -> Returned {
    let last = length(stack)?;
    let index = stack.integer_or(2, last.into())? as i32;
    if !(1..=last).contains(&index) {
        return Ok(0);
    }
    stack.get_at(LIST, index)?;
    (index..last).try_for_each(|to| copy(stack, to + 1, to))?;
    stack.push_nil()?;
    stack.set_at(LIST, last).map(|()| 1)
}

fn foreachi(stack: &mut Stack<'_>) -> Returned {
    let last = length(stack)?;
    stack.expect(2, Kind::Function)?;
    for index in 1..=last {
        stack.push_copy(2)?;
        stack.push_number(index.into())?;
        stack.get_at(LIST, index)?;
        stack.call(2)?;
        if stack.is_given(stack.top()) {
            return Ok(1);
        }
        stack.pop(1);
    }
    Ok(0)
}

fn foreach(stack: &mut Stack<'_>) -> Returned {
    stack.expect(LIST, Kind::Table)?;
    stack.expect(2, Kind::Function)?;
    let table = crate::sandbox::contents(stack, LIST)?;
    // The visitor may change the table, so each step is a call of `next`, whose error can be caught.
    let cursor = stack.push_table()?;
    loop {
        let key = stack.push_upvalue(1)?;
        stack.push_copy(LIST)?;
        stack.get_at(cursor, 1)?;
        stack.call(2)?;
        if !stack.is_given(key) {
            return Ok(0);
        }
        [2, key, key].into_iter().try_for_each(|at| stack.push_copy(at))?;
        stack.get(table);
        stack.call(2)?;
        if stack.is_given(stack.top()) {
            return Ok(1);
        }
        stack.pop(1);
        stack.set_at(cursor, 1)?;
    }
}

fn sort(stack: &mut Stack<'_>) -> Returned {
    let last = length(stack)?;
    let is_custom = stack.is_given(ORDER);
    if is_custom {
        stack.expect(ORDER, Kind::Function)?;
    }
    Sorter { stack, is_custom }.sort(1, last.into()).map(|()| 0)
}

/// Quicksort around the median of three. It compares and swaps in the order in which Lua 5.1 does, since that decides
/// where equal elements end up.
struct Sorter<'s, 'a> {
    stack: &'s mut Stack<'a>,
    is_custom: bool,
}

impl Sorter<'_, '_> {
    fn push(&mut self, index: i64) -> Done<i32> {
        self.stack.get_at(LIST, index as i32)?;
        Ok(self.stack.top())
    }

    fn is_less(&mut self, left: i32, right: i32) -> Done<bool> {
        let stack = &mut *self.stack;
        match (self.is_custom, stack.kind(left), stack.kind(right)) {
            (false, Kind::Number, Kind::Number) => {
                stack.budget().spend(1)?;
                return Ok(stack.number(left) < stack.number(right));
            }
            (false, Kind::String, Kind::String) => {
                stack
                    .budget()
                    .spend_bytes(stack.text(left).map_or(0, <[u8]>::len))?;
                return Ok(stack.text(left) < stack.text(right));
            }
            (false, ..) => stack.push_builtin(Builtin::LessThan)?,
            (true, ..) => stack.push_copy(ORDER)?,
        }
        stack.push_copy(left)?;
        stack.push_copy(right)?;
        stack.call(2)?;
        let is_less = stack.is_true(stack.top());
        stack.pop(1);
        Ok(is_less)
    }

    fn swap(&mut self, one: i64, other: i64) -> Done {
        self.push(one)?;
        self.push(other)?;
        self.stack.set_at(LIST, one as i32)?;
        self.stack.set_at(LIST, other as i32)
    }

    /// Swaps two elements if the later one is less, and says whether it was.
    fn order(&mut self, earlier: i64, later: i64) -> Done<bool> {
        let (first, second) = (self.push(earlier)?, self.push(later)?);
        let is_wrong = self.is_less(second, first)?;
        self.stack.pop(2);
        if is_wrong {
            self.swap(earlier, later)?;
        }
        Ok(is_wrong)
    }

    /// Advances from `index` past the elements that are on the correct side of the pivot.
    fn walk(&mut self, mut index: i64, step: i64, bound: i64, pivot: i32) -> Done<i64> {
        loop {
            index += step;
            let element = self.push(index)?;
            let goes_on = if step > 0 {
                self.is_less(element, pivot)
            } else {
                self.is_less(pivot, element)
            }?;
            self.stack.pop(1);
            if !goes_on {
                return Ok(index);
            }
            if (index - bound) * step > 0 {
                return Err(Raise::placed("invalid order function for sorting"));
            }
        }
    }

    fn sort(&mut self, mut low: i64, mut high: i64) -> Done {
        while low < high {
            self.order(low, high)?;
            let middle = (low + high) / 2;
            if high - low > 1 && !self.order(low, middle)? {
                self.order(middle, high)?;
            }
            if high - low <= 2 {
                break;
            }
            let pivot = self.push(middle)?;
            self.swap(middle, high - 1)?;
            let (mut up, mut down) = (low, high - 1);
            loop {
                up = self.walk(up, 1, high, pivot)?;
                down = self.walk(down, -1, low, pivot)?;
                if down < up {
                    break;
                }
                self.swap(up, down)?;
            }
            self.stack.pop(1);
            self.swap(high - 1, up)?;
            // Recurse into the smaller part only, so that the depth is logarithmic.
            if up - low < high - up {
                self.sort(low, up - 1)?;
                low = up + 1;
            } else {
                self.sort(up + 1, high)?;
                high = up - 1;
            }
        }
        Ok(())
    }
}

/// The number of a table's keys, and the highest key. The highest is infinite unless all keys are positive integers.
pub(super) fn count_keys(stack: &mut Stack<'_>, table: i32) -> Done<(i32, f64)> {
    let (mut count, mut highest) = (0, 0.0f64);
    stack.for_each(table, |stack, key, _| {
        let index = (stack.kind(key) == Kind::Number)
            .then(|| stack.number(key))
            .flatten();
        let index = index.filter(|index| *index >= 1.0 && index.fract() == 0.0);
        highest = highest.max(index.unwrap_or(f64::INFINITY));
        count += 1;
        Ok(())
    })?;
    Ok((count, highest))
}
