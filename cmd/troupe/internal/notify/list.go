package notify

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

const none = "<none>"

func newList(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the destinations and their delivery errors",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := newClient(a)
			if err != nil {
				return err
			}
			states, err := c.deliveryStates(cmd.Context())
			if err != nil {
				return err
			}
			secrets, err := c.secrets.List(cmd.Context(), metav1.ListOptions{FieldSelector: "type=" + string(notify.SecretType)})
			if err != nil {
				return err
			}
			if len(secrets.Items) == 0 {
				fmt.Fprintln(streams.ErrOut, `No destinations found. Add one with "troupe notify add".`)
				return nil
			}
			rows := [][]string{{"NAME", "FORMAT", "MIN SEVERITY", "STATUS", "OPEN", "PENDING", "LAST MESSAGE", "ERROR"}}
			for _, secret := range secrets.Items {
				d, _ := notify.DestinationOf(&secret) // the delivery state has the error
				rows = append(rows, destinationRow(d, states[string(secret.UID)]))
			}
			return output.Table(streams.Out, rows)
		},
	}
}

// destinationRow returns a row of "troupe notify ls". OPEN counts the unresolved problems, and PENDING
// the messages that have not been delivered. Delivered and Resolved are Unix times, or 0 for not yet.
func destinationRow(d notify.Destination, state troupev1.NotifierSpec) []string {
	status := "Untested"
	lastMessage := none
	open := 0
	pending := 0
	if state.Delivered != 0 {
		status = "Working"
		lastMessage = duration.HumanDuration(time.Since(time.Unix(state.Delivered, 0))) + " ago"
	}
	if state.Error != "" {
		status = "Failing"
	}
	if d.Format == notify.Ping { // a heartbeat URL gets no messages
		d.MinSeverity, lastMessage = none, none
	}
	for _, incident := range state.Incidents {
		if incident.Reported != incident.Severity { // the current severity has not been delivered
			pending++
		}
		if incident.Resolved == 0 {
			open++
		} else {
			pending++ // the message that the problem is over
		}
	}
	return []string{d.Name, d.Format, d.MinSeverity, status, strconv.Itoa(open), strconv.Itoa(pending), lastMessage, cmp.Or(state.Error, none)}
}
