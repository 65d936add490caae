package trial

// HasFoundHarm reports whether a roll with this report has paused because a restart has done harm: a node has failed after
// its stop, for example in its comparison, or the cluster has lost writes. Other pauses, such as that of a maintenance
// window, say nothing about the cluster.
func HasFoundHarm(report []byte) bool {
	end := readReport(report)
	return end.FailedNode != "" || end.HasLostWrites
}
