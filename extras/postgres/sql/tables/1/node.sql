-- The tables of leases, claims and cache entries.

create table mtaio.lease (
  key bytea primary key,
  fence bigint not null,     -- The last fencing token,
  holder text not null,      -- who got it,
  ends_at bigint not null,   -- when that lease ends,
  ttl bigint not null,       -- and how long it was granted for.
  waiters jsonb not null,    -- For each waiter, when it joined the queue and when it loses its place.
  delete_at bigint not null
);
create index on mtaio.lease (delete_at);

create table mtaio.cache (
  key_hash bytea primary key,   -- SHA-256, because an index entry has a size limit.
  key bytea not null,
  value bytea not null,
  expires_at bigint not null
);
create index on mtaio.cache (expires_at);

create table mtaio.cache_client (
  id bigint primary key,
  revoked bigint not null,      -- Writes up to this number are rejected.
  delete_at bigint not null
);
create index on mtaio.cache_client (delete_at);
