package backup

import (
	"errors"
	"fmt"
	"io"
	"os"

	"tidal/node/kit/files"
)

const (
	// maxInMemory bounds the copy of a piped backup if there is no directory for temporary files.
	maxInMemory = 256 << 20
	blockSize   = 1 << 20
)

// ErrNoRoom is wrapped by errors about the copy of a piped backup.
var ErrNoRoom = errors.New("there is no room for a temporary copy of the backup")

// pipeCopy keeps the bytes of a pipe, in a temporary file or else in memory.
type pipeCopy struct {
	file   *os.File
	noFile error    // why file is nil
	blocks [][]byte // all but the last have blockSize bytes
}

func newCopy() *pipeCopy {
	c := &pipeCopy{}
	c.file, c.noFile = files.Unnamed("")
	return c
}

func (c *pipeCopy) Write(p []byte) (n int, err error) {
	if c.file != nil {
		if n, err = c.file.Write(p); err != nil {
			err = fmt.Errorf("%w: %w", ErrNoRoom, err)
		}
		return n, err
	}
	for n < len(p) {
		if len(c.blocks) == 0 || len(c.blocks[len(c.blocks)-1]) == blockSize {
			if len(c.blocks) == maxInMemory/blockSize {
				return n, fmt.Errorf("%w: memory takes up to %d MiB, and there is no temporary file: %w", ErrNoRoom, maxInMemory>>20, c.noFile)
			}
			c.blocks = append(c.blocks, make([]byte, 0, blockSize))
		}
		last := &c.blocks[len(c.blocks)-1]
		part := p[n:min(len(p), n+blockSize-len(*last))]
		*last = append(*last, part...)
		n = n + len(part)
	}
	return n, nil
}

func (c *pipeCopy) ReadAt(p []byte, at int64) (n int, _ error) {
	if c.file != nil {
		return c.file.ReadAt(p, at)
	}
	for n < len(p) {
		block := int((at + int64(n)) / blockSize)
		offset := int((at + int64(n)) % blockSize)
		if block >= len(c.blocks) || offset >= len(c.blocks[block]) {
			return n, io.EOF
		}
		n += copy(p[n:], c.blocks[block][offset:])
	}
	return n, nil
}

func (c *pipeCopy) Close() error {
	c.blocks = nil
	if c.file == nil {
		return nil
	}
	return c.file.Close()
}
