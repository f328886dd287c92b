package inspect

import (
	"fmt"
	"os"

	"golang.org/x/sys/windows"
)

// prepareScreen makes the console interpret escape sequences until restore is called. Windows
// has no resize signal, so a page adapts to a new size at its next refresh.
func prepareScreen(out *os.File, _ chan<- os.Signal) (restore func(), err error) {
	console := windows.Handle(out.Fd())
	var mode uint32
	if err = windows.GetConsoleMode(console, &mode); err == nil {
		err = windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING)
	}
	if err != nil {
		return nil, fmt.Errorf("enable escape sequences in the console: %w", err)
	}
	return func() { _ = windows.SetConsoleMode(console, mode) }, nil
}
