package defects

// On reports whether a deliberate defect takes effect: a test has selected it, and this build has the tag faults.
func On(isSelected bool) bool { return Enabled && isSelected }
