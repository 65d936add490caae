package rows

// alignedRows is the number of lines that are aligned together.
const alignedRows = 1000

// blockTable prints a table as its lines arrive. It aligns them in blocks, to bound its memory.
type blockTable struct {
	a        *app
	headings []string
	cells    [][]string
	began    bool
}

func (t *blockTable) add(cells ...string) error {
	t.cells = append(t.cells, cells)
	if len(t.cells) < alignedRows {
		return nil
	}
	return t.flush()
}

// flush prints the buffered lines. The first call also prints the headings.
func (t *blockTable) flush() error {
	if !t.began {
		t.cells = append([][]string{t.headings}, t.cells...)
	}
	if len(t.cells) == 0 {
		return nil
	}
	err := t.a.WriteTable(t.cells[0], t.cells[1:])
	t.cells = nil
	t.began = true
	return err
}
