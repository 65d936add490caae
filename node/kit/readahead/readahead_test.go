package readahead_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"tidal/node/kit/readahead"
)

func TestReaderReturnsTheBytesAndThenTheErrorOfItsSource(t *testing.T) {
	broken := errors.New("the source is broken")

	for _, size := range []int{0, 1, 64 << 10, 3<<20 + 1} {
		want := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{}).Read(want)

		// The last bytes arrive together with the error.
		source := iotest.DataErrReader(io.MultiReader(bytes.NewReader(want), iotest.ErrReader(broken)))
		reader := readahead.Start(source)
		got, err := io.ReadAll(reader)
		reader.Stop()

		if !bytes.Equal(got, want) || !errors.Is(err, broken) {
			t.Errorf("%d bytes became %d, with the error %v", size, len(got), err)
		}
	}
}

// synctest fails the test if the goroutine outlives it.
func TestReaderIsAheadByHalfAMebibyteAndEndsWhenItIsStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := bytes.NewReader(make([]byte, 4<<20))
		reader := readahead.Start(source)
		defer reader.Stop()

		synctest.Wait()
		if ahead := source.Size() - int64(source.Len()); ahead != 512<<10 {
			t.Errorf("the reader is ahead by %d bytes", ahead)
		}
	})
}
