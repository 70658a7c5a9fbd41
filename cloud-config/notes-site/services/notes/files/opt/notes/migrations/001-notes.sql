CREATE TABLE notes (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    body text NOT NULL,
    words integer,
    created timestamptz NOT NULL DEFAULT now()
);
