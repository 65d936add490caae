package archive

import "strings"

// These sentences are part of the archive's format. Segments and notes store them, and both this
// release and earlier ones recognise them by their exact text. Never reword them. To change the
// text that people read, edit describeCause.
const (
	storedNotCopied = "its rows were not copied yet"
	storedNoQuorum  = "it had no quorum"
	storedBacklog   = "the archiver had a backlog"
	storedSmallScan = "it has no history, and was between two scans"
	storedLargeScan = "it has no history and is large, so its scans are paced"
	storedStopped   = "the archiver was stopped before it had scanned the table"

	// These two are prefixes of note.Fault.
	storedBaseFault    = "the next run is overdue: "
	storedSegmentFault = "store a segment: "
)

// No code compares these causes, so they may be reworded.
const (
	causeUnread    = "its changes could not be read: "
	causeOnlyBases = "it has no history, and an archiver of release 0.4.0 stores such a table only in the bases"
)

// describeCause turns the stored reason why a table is behind into text for people. A reason that
// is not one of the constants above is returned unchanged.
func describeCause(stored string) string {
	switch stored {
	case storedNotCopied:
		return "its rows were not copied yet"
	case storedNoQuorum:
		return "it had no quorum"
	case storedBacklog:
		return "the archiver had a backlog of changes to store"
	case storedSmallScan:
		return "it has no history, and was between two scans"
	case storedLargeScan:
		return "it has no history and is large, so its scans are paced by --rate"
	case storedStopped:
		return "the archiver was stopped before it had scanned the table"
	}
	return stored
}

// isBetweenScans reports whether a table is behind only because its next scan is not due yet.
func isBetweenScans(stored string) bool {
	return stored == storedSmallScan || stored == storedLargeScan
}

// concernsOnlyNewObjects reports whether a fault only keeps new objects from being stored, so that
// the run's existing objects can still be trusted.
func concernsOnlyNewObjects(fault string) bool {
	return strings.HasPrefix(fault, storedBaseFault) || strings.HasPrefix(fault, storedSegmentFault)
}
