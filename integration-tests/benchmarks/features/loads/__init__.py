"""What the rows do. Each measures one block with `Trial.timed`, and checks its effect."""
