"""An operator's routines: their steps, and the writes that must survive them."""
