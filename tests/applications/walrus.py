"""walrus: containers, caches, locks, rate limits, full-text search and models."""

import os

from walrus import Database, IntegerField, Model, RateLimitException, TextField

db = Database(host=os.environ["REDIS_HOST"], port=int(os.environ["REDIS_PORT"]))

user = db.Hash("user:1")
user.update(name="Ann", city="Berlin")
assert user["name"] == b"Ann" and len(user) == 2 and "city" in user
jobs = db.List("jobs")
jobs.extend(["a", "b", "c"])
assert list(jobs) == [b"a", b"b", b"c"] and jobs.popleft() == b"a"
scores = db.ZSet("scores")
scores.add({"ann": 3, "bob": 1})
assert scores.score("ann") == 3 and scores.rank("bob") == 0
array = db.Array("array")
array.extend(["x", "y", "z"])
assert array[1] == b"y" and array.pop() == b"z" and len(array) == 2
db.Set("tags:a").add("red", "green")
db.Set("tags:b").add("green", "blue")
assert db.Set("tags:a") | db.Set("tags:b") == {b"red", b"green", b"blue"}
assert set(db.Set("tags:a").interstore("tags:both", db.Set("tags:b"))) == {b"green"}

calls = []
cache = db.cache()


@cache.cached(timeout=60)
def square(number):
    calls.append(number)
    return number * number


assert [square(number) for number in (2, 3, 2)] == [4, 9, 4] and calls == [2, 3]
cache.flush()
assert square(2) == 4 and len(calls) == 3

lock = db.lock("import", ttl=10_000)  # Its release writes two keys.
assert lock.acquire() and not db.lock("import", ttl=10_000).acquire(block=False) and lock.release()
assert db.cas("user:city", "", "Berlin") and not db.cas("user:city", "Paris", "Rome")

for limit in (db.rate_limit("mail", limit=2, per=60), db.rate_limit_lua("post", limit=2, per=60)):
    assert [limit.limit("ann") for _ in range(3)] == [False, False, True] and not limit.limit("bob")


class Note(Model):
    __database__ = db
    author = TextField(index=True)
    stars = IntegerField(index=True)
    text = TextField(fts=True)


for number in range(10):
    author, topic = "ann" if number % 2 else "bob", "tea" if number < 5 else "rain"
    Note.create(author=author, stars=number, text=f"note {number} about {topic}")
assert {note.stars for note in Note.query((Note.author == "ann") & (Note.stars > 4))} == {5, 7, 9}
assert {note.stars for note in Note.query((Note.author == "bob") | (Note.stars == 1))} == {0, 1, 2, 4, 6, 8}
assert {note.stars for note in Note.query(Note.text.search("tea"))} == {0, 1, 2, 3, 4}
assert [note.stars for note in Note.query(Note.author == "ann", order_by=Note.stars.desc())] == [9, 7, 5, 3, 1]
Note.get(Note.stars == 9).delete()
assert Note.count() == 9
