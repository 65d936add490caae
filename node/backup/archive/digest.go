package archive

import (
	"bytes"
	"crypto/sha256"
	"errors"

	"tidal/node/api"
	"tidal/node/backup"
)

// sumBytes is the number of bytes of each value's SHA-256 that a digest keeps.
const sumBytes = 16

var errTooLarge = errors.New("the table is too large for this scan")

// digest has the keys of a table without history, each with the checksum of its value. The archiver
// cannot decrypt what it has stored, so it finds the changes of such a table by comparing the rows
// with a digest.
type digest struct {
	sums  rowList
	bytes int64  // the total size of the table's keys and values
	index uint64 // the table's position in its raft log
}

// add appends a row to the digest, and returns the checksum of its value.
func (d *digest) add(row api.Change) ([]byte, error) {
	sum := sha256.Sum256(row.Value)
	d.bytes += int64(len(row.Key) + len(row.Value))
	return sum[:sumBytes], d.sums.add(api.Change{Key: row.Key, Value: sum[:sumBytes]})
}

// close releases the digest's temporary file. It does nothing if d is nil.
func (d *digest) close() {
	if d != nil {
		d.sums.close()
	}
}

// recording returns an iterator that yields the same rows, and adds each of them to the digest.
func (d *digest) recording(rows backup.Rows) backup.Rows {
	return func(yield func(api.Change, error) bool) {
		for row, err := range rows {
			if err == nil {
				_, err = d.add(row)
			}
			if !yield(row, err) || err != nil {
				return
			}
		}
	}
}

// compare fills the digest from rows, and appends to changes every row that was added, changed or
// deleted since the earlier digest. It returns errTooLarge if the rows exceed maxBytes.
func (d *digest) compare(earlier *digest, rows backup.Rows, changes *rowList, maxBytes int64) error {
	old := earlier.sums.first()
	for row, err := range rows {
		if err != nil {
			return err
		}
		sum, err := d.add(row)
		if err != nil {
			return err
		}
		if d.bytes > maxBytes {
			return errTooLarge
		}
		if err = compareRow(old, row, sum, changes); err != nil {
			return err
		}
	}
	for ; old.valid; old.advance() {
		if err := changes.add(api.Change{Key: old.row.Key, Delete: true}); err != nil {
			return err
		}
	}
	return old.err
}

// compareRow advances old, the cursor in the earlier digest, past the key of row. It appends a
// delete to changes for each smaller key that it passes. It then appends row itself, unless the
// earlier digest has the same key with the checksum sum.
func compareRow(old *rowCursor, row api.Change, sum []byte, changes *rowList) error {
	for ; old.valid && old.row.Key < row.Key; old.advance() {
		if err := changes.add(api.Change{Key: old.row.Key, Delete: true}); err != nil {
			return err
		}
	}
	if old.valid && old.row.Key == row.Key {
		same := bytes.Equal(old.row.Value, sum)
		old.advance()
		if same {
			return nil
		}
	}
	return changes.add(row)
}
