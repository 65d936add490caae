// Package storage opens and creates backups and archives at the locations that an operator names: files, pipes, standard
// streams, directories and buckets. It encrypts and decrypts them, and explains their errors.
package storage
