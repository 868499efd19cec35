//! Makes the reply to FT.SEARCH or FT.AGGREGATE of the answers of all nodes.
//!
//! The nodes first send only what ranks their matches. Once the rows of the reply are known, the coordinator fetches
//! the content that these still lack.

use super::allowance::Allowance;
use super::answer::{Answer, Key};
use super::request::Request;
use super::rows::Row;
use super::value::Named;
use crate::resp::{Error, Proto, Reply};
use std::collections::HashMap;

/// The rows that a request returns.
pub(crate) struct Results {
    /// The number of matches, also of those that are not returned.
    total: usize,
    rows: Vec<Row>,
    /// The rows that were left out, since their keys matched no longer when their content was read.
    pub(crate) lost: usize,
    /// Keys that count as used although no row names them, such as the references of a router.
    used: Vec<Vec<u8>>,
}

impl Results {
    pub(crate) fn of(
        request: &Request,
        answer: Answer,
        allowance: &mut Allowance,
    ) -> Result<Self, Error> {
        let Answer { mut rows, matches, skipped, groups, used, .. } = answer;
        request.arrange(&mut rows);
        let mut total = request.query.nearest.unwrap_or(usize::MAX).min(matches as usize);
        let mut used = Vec::from_iter(used.into_iter().map(Key::into_vec));
        if let Some(pipeline) = &request.pipeline {
            if !request.query.vectors.is_empty() {
                used.extend(rows.iter().map(|row| row.key.clone()));
            }
            total = pipeline.run(&mut rows, total, groups, allowance)?;
        } else {
            rows.truncate(request.page.end.saturating_sub(skipped));
            rows.drain(..request.page.start.saturating_sub(skipped).min(rows.len()));
        }
        rows.shrink_to_fit();
        Ok(Results { total, rows, lost: 0, used })
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.iter().map(Row::bytes).sum()
    }

    /// Estimates [`Results::bytes`] for the time when all rows have content, from those that have it here or in `more`.
    pub(crate) fn expected_bytes(&self, more: &Answer) -> usize {
        let whole = || self.rows.iter().chain(&more.rows).filter(|row| !row.lacks_content);
        whole().map(Row::bytes).sum::<usize>() / whole().count().max(1) * self.rows.len()
    }

    /// Returns the keys of the first `count` rows that lack their content.
    pub(crate) fn lacking(&self, count: usize) -> Vec<Key> {
        let rows = self.rows.iter().filter(|row| row.lacks_content);
        rows.take(count).map(|row| row.key.clone().into()).collect()
    }

    /// Takes the content of rows.
    pub(crate) fn complete(
        &mut self,
        request: &Request,
        answer: Answer,
        allowance: &mut Allowance,
    ) -> Result<(), Error> {
        let mut news = HashMap::new();
        news.extend(answer.gone.into_iter().map(|key| (key.into_vec(), None)));
        for mut row in answer.rows {
            let steps = request.pipeline.as_ref();
            let stays = steps.map_or(Ok(true), |it| it.repeat(&mut row.fields, allowance))?;
            news.insert(row.key.clone(), stays.then_some(row));
        }
        let before = self.rows.len();
        self.rows.retain_mut(|row| match news.remove(&row.key) {
            Some(whole) => whole.map(|whole| *row = whole).is_some(),
            None => true,
        });
        self.lost += before - self.rows.len();
        Ok(())
    }

    /// Writes the reply, and returns the keys that count as used.
    pub(crate) fn write(mut self, request: &Request, reply: &mut Reply<'_>) -> Vec<Vec<u8>> {
        let total = self.total.saturating_sub(self.lost);
        if request.pipeline.is_some() {
            write_all(reply, total, &self.rows, 1, |reply, row| {
                write_parts(reply, None, None, Some(&row.fields))
            });
            return self.used;
        }
        // A key may have changed between its ranking and the reading of its content.
        self.rows.sort_by(|a, b| a.order.cmp(&b.order));
        let width = 1 + usize::from(request.has_scores) + usize::from(request.has_content);
        write_all(reply, total, &self.rows, width, |reply, row| {
            let score = request.has_scores.then_some(row.score);
            write_parts(reply, Some(&row.key), score, request.has_content.then_some(&row.fields));
        });
        self.rows.into_iter().map(|row| row.key).collect()
    }
}

/// In RESP2, the reply is one array, in which each row has `width` elements.
fn write_all<T>(
    reply: &mut Reply<'_>,
    total: usize,
    rows: &[T],
    width: usize,
    write: impl Fn(&mut Reply<'_>, &T),
) {
    if reply.proto == Proto::Resp2 {
        reply.array(1 + width * rows.len());
        reply.int(total as i64);
        return rows.iter().for_each(|row| write(reply, row));
    }
    reply.map(5);
    reply.simple("attributes");
    reply.array(0);
    ["format", "STRING", "results"].into_iter().for_each(|word| reply.simple(word));
    reply.array(rows.len());
    rows.iter().for_each(|row| write(reply, row));
    reply.simple("total_results");
    reply.int(total as i64);
    reply.simple("warning");
    reply.array(0);
}

fn write_parts(
    reply: &mut Reply<'_>,
    key: Option<&[u8]>,
    score: Option<f64>,
    fields: Option<&[Named]>,
) {
    let is_map = reply.proto == Proto::Resp3;
    let label = |reply: &mut Reply<'_>, name| {
        if is_map {
            reply.simple(name);
        }
    };
    if is_map {
        reply.map(1 + key.iter().len() + score.iter().len() + fields.iter().len());
    }
    if let Some(key) = key {
        label(reply, "id");
        reply.bulk(key);
    }
    if let Some(score) = score {
        label(reply, "score");
        reply.double(score);
    }
    if let Some(fields) = fields {
        label(reply, "extra_attributes");
        reply.map(fields.len());
        for field in fields {
            reply.bulk(&field.name);
            field.value.write(reply);
        }
    }
    if is_map {
        reply.simple("values");
        reply.array(0);
    }
}
