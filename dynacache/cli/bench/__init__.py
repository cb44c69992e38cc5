"""`dynacache bench`: one subpackage per subject that is measured, and the load generators they share."""
