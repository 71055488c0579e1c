"""The judge: one module for each rule. judge.py lists them."""
