// Package usertext turns the bytes of a user's file into UTF-8.
//
// Editors on Windows begin a file with a byte order mark, and PowerShell's redirection and Excel's "Unicode text" write
// UTF-16 after such a mark. Bytes without a mark pass unchanged, so a parser can still refuse those that are no text.
package usertext
