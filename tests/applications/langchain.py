"""LangChain's exact and semantic caches, its chat history and its vector store."""

import os

from langchain_core.embeddings import Embeddings
from langchain_core.outputs import Generation
from langchain_redis import RedisCache, RedisChatMessageHistory, RedisSemanticCache, RedisVectorStore
from redisvl.query.filter import Num, Tag

URL = os.environ["REDIS_URL"]


class Letters(Embeddings):
    """Texts with the same letters are near each other."""

    def embed_query(self, text):
        return [float(text.lower().count(letter)) for letter in "abcdefghijklmnopqrstuvwxyz"]

    def embed_documents(self, texts):
        return [self.embed_query(text) for text in texts]


semantic = RedisSemanticCache(Letters(), redis_url=URL, distance_threshold=0.05)
for cache, again in [(RedisCache(redis_url=URL, ttl=60), "capital of France"), (semantic, "France's capital, of")]:
    cache.update("capital of France", "model", [Generation(text="Paris")])
    assert cache.lookup(again, "model")[0].text == "Paris"
    assert not cache.lookup("why is the sky blue", "model") and not cache.lookup(again, "other model")
    cache.clear()
    assert not cache.lookup(again, "model")

# In RESP3, a second history cannot read FT.INFO, also that of Redis.
history, other = (RedisChatMessageHistory(session, redis_url=f"{URL}?protocol=2") for session in ["ann-1@x.y", "bob"])
other.add_user_message("running elsewhere")
lines = [f"line {number}" for number in range(30)] + ["The dogs are running"]
for line in lines:
    history.add_user_message(line)
assert [message.content for message in history.messages] == lines and len(history) == 31
assert [found["content"] for found in history.search_messages("run")] == lines[-1:]
history.clear()
assert (len(history), len(other)) == (0, 1)

texts = ["green tea", "black coffee", "green teapot", "milk"]
for storage in ["hash", "json"]:
    fields = [{"name": "shop", "type": "tag"}, {"name": "price", "type": "numeric"}]
    store = RedisVectorStore(Letters(), redis_url=URL, index_name=f"goods-{storage}", storage_type=storage, metadata_schema=fields)
    store.add_texts(texts, [{"shop": f"s-{at // 2}", "price": at} for at in range(4)], keys=list("abcd"))
    (first, distance), (second, _) = store.similarity_search_with_score("tea, green", k=2)
    assert (first.page_content, distance, second.page_content) == ("green tea", 0, "green teapot")
    found = store.similarity_search("green tea", filter=(Tag("shop") == "s-1") & (Num("price") > 2))
    assert [document.page_content for document in found] == ["milk"]
    assert len(store.max_marginal_relevance_search("green tea", k=2)) == 2
    store.delete(["a"])
    assert store.similarity_search("green tea", k=1)[0].page_content == "green teapot"
