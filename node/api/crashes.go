package api

import "time"

// CrashWindow is the time for which a crash counts in LocalStatus.Crashes. It is twice the longest
// pause that Kubernetes makes between the starts of a crashing container.
const CrashWindow = 10 * time.Minute

// CrashesRepeatedly reports whether the node is likely to crash again. One crash is no sign of that,
// because every power cut causes one.
func (s *LocalStatus) CrashesRepeatedly() bool { return s.Crashes >= 2 }
