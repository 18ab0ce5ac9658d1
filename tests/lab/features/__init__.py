"""What several tests of one feature share."""
