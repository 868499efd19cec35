"""LangGraph's checkpoints, and its store with vectors."""

import operator
import os
from typing import Annotated, TypedDict

from langgraph.checkpoint.redis import RedisSaver, ShallowRedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt

URL = os.environ["REDIS_URL"]


class State(TypedDict):
    said: Annotated[list, operator.add]


builder = StateGraph(State).add_node("ask", lambda _: {"said": [interrupt("and then?")]}).add_edge(START, "ask")
for kind, kept in [(RedisSaver, 15), (ShallowRedisSaver, 1)]:
    with kind.from_conn_string(URL) as saver:
        saver.setup()
        graph, config = builder.compile(checkpointer=saver), {"configurable": {"thread_id": "ann-1"}}
        for number in range(0, 10, 2):
            graph.invoke({"said": [number]}, config)
            graph.invoke(Command(resume=number + 1), config)
        states = list(graph.get_state_history(config))
        assert len(states) == kept and states[0].values["said"] == list(range(10)), states
        saver.delete_thread("ann-1")
        assert not list(graph.get_state_history(config))


def letters(texts):
    return [[float(text.count(letter)) for letter in "abcdefghijklmnopqrstuvwxyz"] for text in texts]


with RedisStore.from_conn_string(URL, index={"dims": 26, "embed": letters, "fields": ["text"]}) as store:
    store.setup()
    for user, key, text in [("ann", "1", "green tea"), ("ann", "2", "black coffee"), ("bob", "3", "coffee")]:
        store.put(("memories", user), key, {"text": text})
    assert store.get(("memories", "ann"), "1").value == {"text": "green tea"}
    assert [item.key for item in store.search(("memories", "ann"), query="coffee")] == ["2", "1"]
    assert store.list_namespaces(prefix=("memories",)) == [("memories", "ann"), ("memories", "bob")]
    store.delete(("memories", "ann"), "2")
    assert sorted(item.key for item in store.search(("memories",))) == ["1", "3"]
