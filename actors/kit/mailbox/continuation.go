package mailbox

import (
	"fmt"

	"github.com/asynkron/protoactor-go/actor"
)

// Continuation is a message with the code that follows a timer or a background call. Package step creates it.
type Continuation struct {
	Name string // takes the place of the message's type in diagnostics
	Run  func(actor.Context)
}

// Name returns the name of a Continuation, or the type of any other message.
func Name(message any) string {
	if c, ok := message.(*Continuation); ok {
		return c.Name
	}
	return fmt.Sprintf("%T", message)
}
