# A service installs its packages before its files, so the file that must precede PostgreSQL needs a service of its own.
packages: [postgresql-common]
