package wire

import (
	"time"

	"tidal/node/api"
)

// historyVersion is the version of the record of a history table. Other tables keep the versions that
// earlier releases read.
const historyVersion = 3

// History is a table's history setting. It is never turned off.
type History struct {
	On        bool
	Retention time.Duration // 0: only clients compact
}

// ParseHistory returns the setting that turns history on, or a bad-request error.
func ParseHistory(h api.History) (History, error) {
	retention, err := h.Retention()
	return History{On: err == nil, Retention: retention}, err
}

// Public returns the setting as the API names it.
func (h History) Public() api.History {
	if !h.On {
		return ""
	}
	return api.HistoryOf(h.Retention)
}

// appendHistory appends a setting that is on.
func appendHistory(dst []byte, h History) []byte { return AppendUvarint(dst, millis(h.Retention)) }

func readHistory(r *Reader) History { return History{On: true, Retention: r.millis("retention")} }
