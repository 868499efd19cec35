"""Real embeddings: all-MiniLM-L6-v2 (Apache-2.0) of the summaries and names of Debian's packages, kept under target/."""

import json
import random

import numpy
from huggingface_hub import hf_hub_download
from onnxruntime import InferenceSession, SessionOptions
from tokenizers import Tokenizer

from harness import values
from harness.job import say
from harness.servers import BenchError

MODEL = "Xenova/all-MiniLM-L6-v2"
DIMENSIONS = 384
BATCH = 128


def texts(count: int) -> list[str]:
    """Returns different texts in a random order."""
    records = [json.loads(record) for record in values.deb_json()]
    summaries = {record.get("Description", "").split("\n")[0].lower() for record in records}
    known = sorted(summaries | {record["Package"].replace("-", " ") for record in records})
    if len(known) < count:
        raise BenchError(f"apt knows only {len(known)} texts")
    return random.Random(1).sample(known, count)


def embeddings(count: int) -> numpy.ndarray:
    """Returns a row of length 1 for each of so many texts."""
    file = values.FOLDER / f"embeddings-{count}.npy"
    if file.exists():
        return numpy.load(file)
    tokenizer, options = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json")).compile(), SessionOptions()
    options.add_session_config_entry("session.intra_op.allow_spinning", "0")
    model = InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"), options)
    # The token 0 is padding. Batches of texts of one length need none.
    tokens = [[token for token in tokenizer.encode(text).ids if token] for text in texts(count)]
    rows = numpy.zeros((count, DIMENSIONS), numpy.float32)
    for length in sorted(set(map(len, tokens))):
        positions = [at for at, ids in enumerate(tokens) if len(ids) == length]
        say(f"embedding {len(positions)} texts of {length} tokens")
        for first in range(0, len(positions), BATCH):
            batch = positions[first : first + BATCH]
            ids = numpy.array([tokens[at] for at in batch], numpy.int64)
            inputs = {"input_ids": ids, "attention_mask": numpy.ones_like(ids), "token_type_ids": numpy.zeros_like(ids)}
            rows[batch] = model.run(None, inputs)[0].mean(axis=1)
    rows /= numpy.linalg.norm(rows, axis=1, keepdims=True)
    numpy.save(file, rows)
    return rows
