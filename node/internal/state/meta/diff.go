package meta

import (
	"tidal/node/internal/format/wire"
)

// EachChange calls f for each table that differs between two views: was is nil
// for one that came, is nil for one that went. Views share what did not change,
// so that comparing 10,000 tables costs microseconds.
func EachChange(before, after *View, f func(was, is *wire.Table) error) error {
	a := before.Tables
	b := after.Tables
	for len(a) > 0 || len(b) > 0 {
		var was, is *wire.Table
		if len(a) > 0 && (len(b) == 0 || a[0].ID <= b[0].ID) {
			was = a[0]
		}
		if len(b) > 0 && (len(a) == 0 || b[0].ID <= a[0].ID) {
			is = b[0]
		}
		if was != nil {
			a = a[1:]
		}
		if is != nil {
			b = b[1:]
		}
		if was == is {
			continue
		}
		if err := f(was, is); err != nil {
			return err
		}
	}
	return nil
}
