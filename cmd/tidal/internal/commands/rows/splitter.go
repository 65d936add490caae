package rows

import "tidal/node/api"

// splitter sends changes in parts that the table's owner takes. That depends on the rows that they replace and on the
// free space of the disks, which only the owner knows.
type splitter struct {
	most int // changes in a part; 0: none was too large so far
}

// send calls try for consecutive parts [from, to) of n changes, and halves a part that is too large.
func (s *splitter) send(n int, try func(from, to int) error) error {
	for from := 0; from < n; {
		size := n - from
		if s.most > 0 {
			size = min(size, s.most)
		}
		err := try(from, from+size)
		switch {
		case api.CodeOf(err) == api.CodeTooLarge && size > 1:
			s.most = size / 2
			continue
		case err != nil:
			return err
		case size == s.most: // later rows may be smaller, and space may return
			s.most += s.most/8 + 1
		}
		from += size
	}
	return nil
}
