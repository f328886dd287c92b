package notifications

import (
	"crypto/sha256"
	"fmt"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/internal/advice"
)

// incidentID depends only on stored values, so every leader computes the same.
func (d *destination) incidentID(i incident) string {
	return fmt.Sprintf("%.10x", sha256.Sum256(fmt.Appendln(nil, d.spec.Destination, i.Problem, i.Since)))
}

// messageOf returns the next message of an incident, without the cluster's name.
func (d *destination) messageOf(i incident) notify.Message {
	id, key := d.incidentID(i), api.Key(i.Object)
	subject := key.Name
	if key != problem.Cluster {
		subject = oneLine(why.Kind(key.Resource) + " " + path.Join(key.Namespace, key.Name))
	}
	m := notify.Message{
		ID: id + "-" + i.Severity, Type: notify.TypeProblem, Title: strings.ToUpper(i.Severity) + ": " + subject,
		Incident: id, Severity: i.Severity, Code: i.Code, Object: i.Object, Text: i.Text, NextStep: i.NextStep, Command: whyCommand(i),
		Affected: i.Affected, AffectedCount: i.AffectedCount, Link: dashboardLink(d.settings, key), Since: time.Unix(i.Since, 0).UTC(),
	}
	if i.Reported == i.Severity {
		m.ID, m.Type, m.Title, m.NextStep = id+"-"+notify.TypeResolved, notify.TypeResolved, "RESOLVED: "+subject, ""
		m.Resolved, m.Deleted = time.Unix(i.Resolved, 0).UTC(), i.Deleted
		if i.Deleted {
			m.Title, m.Link = m.Title+" was deleted", ""
		} else if i.Code == summaryCode {
			m.Title += " gets a message for each problem again"
		}
	}
	return m
}

func testMessage(d notify.Destination) notify.Message {
	return notify.Message{
		ID: "test-" + d.Test, Type: notify.TypeTest, Title: "Test message",
		Text: "Troupe can deliver notifications to the destination " + d.Name + ".", Link: dashboardLink(d, problem.Cluster),
	}
}

func whyCommand(i incident) string {
	switch key := api.Key(i.Object); {
	case i.Code == summaryCode && key != problem.Cluster:
		return "troupe why -n " + advice.QuoteUntrusted(key.Name)
	case i.Code == summaryCode:
		return "troupe why -A"
	case key == problem.Cluster:
		return "troupe why --cluster"
	case key.Namespace == "":
		return "troupe why " + advice.QuoteUntrusted(key.String())
	default:
		return "troupe why " + advice.QuoteUntrusted(key.Resource+"/"+key.Name) + " -n " + advice.QuoteUntrusted(key.Namespace)
	}
}

func dashboardLink(d notify.Destination, key api.Key) string {
	switch {
	case d.DashboardURL == "":
		return ""
	case key == problem.Cluster:
		return d.DashboardURL + "/dashboard/"
	}
	return d.DashboardURL + "/dashboard/object?of=" + strings.ReplaceAll(url.QueryEscape(key.String()), "%2F", "/")
}
