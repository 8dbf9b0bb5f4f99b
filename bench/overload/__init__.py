"""Parts of `tenfold.py`: the capped node, its clients, and the cells of the table."""
