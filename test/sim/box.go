package sim

import (
	"reflect"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

// stepMailbox handles one message per simulation step, so that any event can occur between two messages of an
// actor.
type stepMailbox struct {
	host         *Host
	life         *life
	invoker      actor.MessageInvoker
	actor        interface{ Self() *actor.PID }
	system, user []any
	suspended    bool
	scheduled    bool
}

func (h *Host) mailbox() actor.Mailbox { return &stepMailbox{host: h, life: h.life} }

// PostUserMessage implements [actor.Mailbox].
func (b *stepMailbox) PostUserMessage(message any) {
	if b.host.discards != nil && b.host.discards(b.actor.Self().Id) {
		return
	}
	if b.host.urgent {
		b.user = slices.Insert(b.user, 0, message)
	} else {
		b.user = append(b.user, message)
	}
	b.schedule()
}

// PostSystemMessage implements [actor.Mailbox].
func (b *stepMailbox) PostSystemMessage(message any) {
	b.system = append(b.system, message)
	b.schedule()
}

// RegisterHandlers implements [actor.Mailbox]. The world is the dispatcher.
func (b *stepMailbox) RegisterHandlers(invoker actor.MessageInvoker, _ actor.Dispatcher) {
	b.invoker = invoker
	b.actor = invoker.(interface{ Self() *actor.PID })
}

// Start implements [actor.Mailbox].
func (b *stepMailbox) Start() {}

// UserMessageCount implements [actor.Mailbox].
func (b *stepMailbox) UserMessageCount() int { return len(b.user) }

func (b *stepMailbox) schedule() {
	idle := len(b.system) == 0 && (b.suspended || len(b.user) == 0)
	if b.scheduled || idle {
		return
	}
	b.scheduled = true
	w := b.host.world
	w.after(w.delay(50*time.Microsecond, 5*time.Millisecond, min(time.Second, w.Stall)), b.life, b.step)
}

// step handles one message. System messages have priority.
func (b *stepMailbox) step() {
	b.scheduled = false
	defer b.schedule()
	for len(b.system) > 0 {
		message := b.system[0]
		b.system = b.system[1:]
		switch message.(type) {
		case *actor.SuspendMailbox:
			b.suspended = true
		case *actor.ResumeMailbox:
			b.suspended = false
		default:
			b.invoke(message, b.invoker.InvokeSystemMessage)
			return
		}
	}
	if b.suspended || len(b.user) == 0 {
		return
	}
	if b.host.beforeMessage != nil {
		b.host.beforeMessage(b)
	}
	message := b.user[0]
	b.user = b.user[1:]
	b.invoke(message, b.invoker.InvokeUserMessage)
}

// messageName names a message in the trace. Package supervise embeds the envelope in a private type.
func messageName(message any) string {
	if _, envelope := message.(interface{ GetHeader(string) string }); envelope {
		message = reflect.ValueOf(message).Elem().FieldByName("Message").Interface()
	}
	return mailbox.Name(mailbox.Peek(message))
}

func (b *stepMailbox) invoke(message any, handle func(any)) {
	b.host.world.Note("%s: %s ← %s", b.host.Name, b.actor.Self().GetId(), messageName(message))
	defer func() {
		if r := recover(); r != nil {
			b.invoker.EscalateFailure(r, message)
		}
	}()
	handle(message)
}
