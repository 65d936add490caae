package process

// GrowStack gives a new goroutine the stack of 16 KiB that a row request needs. Left to itself, the runtime doubles the stack
// several times, deep within the request, where it must adjust dozens of frames: a tenth of the request's CPU.
//
//go:noinline
func GrowStack() {
	var frame [8 << 10]byte
	keep(frame[:])
}

//go:noinline
func keep([]byte) {}
