"""Random edits of a site, whose plans must be exact."""
