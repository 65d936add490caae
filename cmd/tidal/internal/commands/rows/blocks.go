package rows

import "bufio"

// A block of lines that are aligned together ends at either of these limits.
const (
	alignedRows  = 1000
	alignedBytes = 1 << 20
)

// blockTable prints a table as its lines arrive. It aligns them in blocks, to bound its memory.
type blockTable struct {
	a        *app
	headings []string
	cells    [][]string
	bytes    int // of the cells
	began    bool
}

func (t *blockTable) add(cells ...string) error {
	t.cells = append(t.cells, cells)
	for _, cell := range cells {
		t.bytes += len(cell)
	}
	if len(t.cells) < alignedRows && t.bytes < alignedBytes {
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

	// WriteTable writes each cell and each gap by itself.
	out := bufio.NewWriterSize(t.a.Stdout, listBufferBytes)
	buffered := t.a.App
	buffered.Stdout = out
	if err := buffered.WriteTable(t.cells[0], t.cells[1:]); err != nil {
		return err
	}

	t.cells = nil
	t.bytes = 0
	t.began = true
	return out.Flush()
}
