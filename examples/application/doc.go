// Command application runs the recipes of docs/develop/application.md. app.py does the same in Python.
//
//	go run ./examples/application -certs app -endpoints https://127.0.0.1:8433 config|leader|session|worker NAME
//
// It needs the history table app.
package main
