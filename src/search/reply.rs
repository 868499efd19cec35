//! Makes the reply to FT.SEARCH or FT.AGGREGATE of the rows of all nodes.

use super::allowance::Allowance;
use super::answer::{Answer, Row};
use super::request::Request;
use super::value::Named;
use crate::resp::{Error, Proto, Reply};

/// Writes the reply, and returns the keys that it has.
pub(crate) fn write_results(
    request: &Request,
    answer: Answer,
    mut allowance: Allowance,
    reply: &mut Reply<'_>,
) -> Result<Vec<Vec<u8>>, Error> {
    let (mut rows, mut total) = (answer.rows, answer.matches as usize);
    rows.sort_by(|a, b| a.rank.cmp(&b.rank).then_with(|| a.key.cmp(&b.key)));
    if let Some(nearest) = request.query.nearest {
        rows.truncate(nearest);
        rows.sort_by(|a, b| a.order.cmp(&b.order));
        total = rows.len();
    }
    if let Some(pipeline) = &request.pipeline {
        // The references of a router are in use although no row names them.
        let is_use = !request.query.vectors.is_empty();
        let (keys, mut rows): (Vec<_>, Vec<_>) =
            rows.into_iter().map(|it| (it.key, it.fields)).unzip();
        let total = pipeline.run(&mut rows, &mut allowance)?;
        write_all(reply, total, &rows, 1, |reply, row| write_parts(reply, None, None, Some(row)));
        return Ok(if is_use { keys } else { Vec::new() });
    }
    let page: Vec<Row> = rows.into_iter().take(request.page.end).skip(request.page.start).collect();
    let width = 1 + usize::from(request.has_scores) + usize::from(request.has_content);
    write_all(reply, total, &page, width, |reply, row| {
        let (score, fields) = (
            request.has_scores.then_some(row.score),
            request.has_content.then_some(&row.fields[..]),
        );
        write_parts(reply, Some(&row.key), score, fields);
    });
    Ok(page.into_iter().map(|row| row.key).collect())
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
