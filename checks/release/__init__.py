"""The runner of ``make release``: the steps, the record of their results, and the table that ends a run."""
