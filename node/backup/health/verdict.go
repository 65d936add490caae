package health

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/backup/archive"
	"tidal/node/kit/fault"
)

// Check fails for an archive that lacks writes which are older than maxAge, or whose moments cannot all be restored.
func Check(status *archive.Status, maxAge time.Duration) error {
	return cmp.Or(healthError(&status.Verdict, maxAge), earlierRunsError(status), noScansError(status))
}

// CheckVerified fails for an archive in which a verification has found a fault. Its age does not count.
func CheckVerified(status *archive.Status, onlyNewest bool) error {
	return cmp.Or(runsError(status, onlyNewest), healthError(&status.Verdict, 0))
}

// healthError returns nil for a healthy archive. maxAge may be 0.
func healthError(v *archive.Verdict, maxAge time.Duration) error {
	var err error
	hint := "see docs/reference/backups.md#health; an archiver that runs recovers by itself once the cause has ended"
	switch age := time.Since(v.Stored); {
	case v.Fault != "":
		err = errors.New("the archive is not healthy: " + v.Fault)
	case maxAge > 0 && age > maxAge:
		cause := cmp.Or(v.Explanation(), "no later segment has arrived")
		err = fmt.Errorf("the archive lacks the writes of the last %s, which is more than %s: %s", age.Round(time.Second), maxAge, cause)
		if v.Cause == "" {
			hint = "check that `tidal backup run` runs, and read its log; while nothing is written, it stores one segment a minute"
		}
	default:
		return nil
	}
	return fault.WithHint(fault.WithCode(fault.Degraded, err), hint)
}

// earlierRunsError names the runs whose moments cannot be restored. The verdict covers only the newest run.
func earlierRunsError(status *archive.Status) error {
	var problems []string
	for _, r := range status.Runs {
		if problem := cmp.Or(r.Damage, r.Unreadable); problem != "" {
			problems = append(problems, "moments of an earlier run cannot be restored: "+problem)
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fault.WithHint(fault.WithCode(fault.Degraded, errors.New(strings.Join(problems, "\n"))), "--newest leaves earlier runs out")
}

// noScansError fails for an archiver that is too old to store all writes. Its archive is sound, so verify accepts it.
func noScansError(status *archive.Status) error {
	if !status.NoScans {
		return nil
	}
	err := errors.New("the newest run is of release 0.4.0, and lacks the changes of all tables without history")
	return fault.WithHint(fault.WithCode(fault.Degraded, err), "upgrade the archiver")
}

// runsError names the runs that verify has not found whole.
func runsError(s *archive.Status, onlyNewest bool) error {
	var all []string
	title := "the archive cannot be read completely"
	hint := "--identity may be repeated for the keys of other runs"
	for _, r := range s.Runs {
		if r.Damage != "" {
			title = "the archive is damaged"
			hint = "restart `tidal backup run` if that is the newest run: it begins another"
		}
		all = append(all, r.Damage, r.Unreadable)
	}
	all = slices.DeleteFunc(all, func(problem string) bool { return problem == "" })
	if len(all) == 0 {
		return nil
	}
	if !onlyNewest {
		hint += "; --newest leaves earlier runs out"
	}
	return fault.WithHint(fault.WithCode(fault.Config, errors.New(title+"\n"+strings.Join(all, "\n"))), hint)
}
