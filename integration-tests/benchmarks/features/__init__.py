"""The benchmark of all features. `table` lists its loads, and `all_features.py` runs them."""
