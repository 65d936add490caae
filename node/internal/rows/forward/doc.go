// Package forward carries row requests between nodes, and answers of any size back.
package forward
