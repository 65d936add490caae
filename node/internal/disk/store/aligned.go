package store

import "unsafe"

// directAlignment is the unit of direct I/O, in bytes. The address of a buffer, its length and the
// offset in the file must all be multiples of the disk's block size, which is usually 512 or 4096.
const directAlignment = 4 << 10

// alignedBuffer returns an empty buffer whose address suits direct I/O.
func alignedBuffer(capacity int) []byte {
	buffer := make([]byte, capacity+directAlignment)
	address := uintptr(unsafe.Pointer(unsafe.SliceData(buffer))) //nolint:gosec // the address is only used as a number
	start := directAlignment - int(address%directAlignment)
	return buffer[start : start : start+capacity]
}
