// Package volumepolicy parses and validates the StorageClass and PVC options of Troupe's built-in
// volumes, and decides how long the volume of a deleted PVC is kept.
package volumepolicy

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/robfig/cron/v3"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/kubernetes/pkg/util/parsers"

	"github.com/troupe-sh/troupe/api/persistent"
)

// Options are a volume's settings. PVC annotations override StorageClass parameters.
type Options struct {
	Thin           bool          // do not reserve disk space
	KeepDeleted    time.Duration // how long the volume outlives its PVC
	FailOver       bool          // fail over to the standby copy automatically
	FailOverAfter  time.Duration
	MaxCopyAge     time.Duration // for automatic failover; 0: derived from CopySchedule
	CopySchedule   cron.Schedule // nil: no standby copy
	CopyTo         string        // a node; empty: any
	BackupSchedule cron.Schedule // the user's; see [Options.Backups]
	BackupTo       string        // a repository; empty: the default one
	BackupKeep     int32         // the number of backups to retain
	LongestPause   time.Duration // how long a backup or a copy may pause the pod

	backupScheduleText string
	pauseIsSet         bool
}

// KeepDeleted is the parameter for [Options.KeepDeleted].
const KeepDeleted = "keepDeleted"

// Never is the schedule that turns backups or standby copies off.
const Never = "never"

// option is a StorageClass parameter, a PVC annotation, or both. The annotation takes precedence.
type option struct {
	parameter, annotation string
	parse                 func(o *Options, text string) error
}

var options = []option{
	{persistent.ThinParameter, "", func(o *Options, text string) (err error) {
		if o.Thin, err = strconv.ParseBool(text); err != nil {
			return errors.New(`must be "true" or "false"`)
		}
		return nil
	}},
	{KeepDeleted, "", func(o *Options, text string) error { return parseDuration(&o.KeepDeleted, text) }},
	{persistent.FailoverAfterParameter, "troupe.sh/failover-after", func(o *Options, text string) error {
		o.FailOver = true
		return parseDuration(&o.FailOverAfter, text)
	}},
	{"", "troupe.sh/failover-max-age", func(o *Options, text string) error {
		if parseDuration(&o.MaxCopyAge, text) != nil || o.MaxCopyAge == 0 {
			return errors.New("must be a positive duration such as 30s, 5m or 7d")
		}
		return nil
	}},
	{"copySchedule", "troupe.sh/copy-schedule", func(o *Options, text string) error { return parseSchedule(&o.CopySchedule, text) }},
	{"copyTo", "troupe.sh/copy-to", func(o *Options, text string) error { return parseName(&o.CopyTo, text, "a node") }},
	{"backupSchedule", "troupe.sh/backup-schedule", func(o *Options, text string) error {
		o.backupScheduleText = text
		return parseSchedule(&o.BackupSchedule, text)
	}},
	{persistent.BackupToParameter, persistent.BackupToAnnotation, func(o *Options, text string) error {
		return parseName(&o.BackupTo, text, `a repository: "troupe volume repository" lists and creates them`)
	}},
	{"backupKeep", "troupe.sh/backup-keep", func(o *Options, text string) error {
		n, err := strconv.ParseInt(text, 10, 32)
		if err != nil || n < 1 {
			return errors.New("must be the number of backups to keep: 1 or more")
		}
		o.BackupKeep = int32(n)
		return nil
	}},
	{"longestPause", "troupe.sh/longest-pause", func(o *Options, text string) error {
		o.pauseIsSet = true
		return parseDuration(&o.LongestPause, text)
	}},
}

// OptionsOf parses a StorageClass's parameters and a PVC's annotations.
func OptionsOf(parameters, annotations map[string]string) (Options, error) {
	o, errs := readOptions(parameters, annotations)
	return o, errs.ToAggregate()
}

func readOptions(parameters, annotations map[string]string) (o Options, errs field.ErrorList) {
	o = Options{KeepDeleted: 7 * 24 * time.Hour, BackupKeep: 7, LongestPause: 20 * time.Second}
	var supported []string
	for _, opt := range options {
		if opt.parameter != "" {
			supported = append(supported, opt.parameter)
		}
		text, isSet := parameters[opt.parameter]
		fieldPath := field.NewPath("parameters").Key(opt.parameter)
		if override, ok := annotations[opt.annotation]; ok {
			text = override
			isSet = true
			fieldPath = field.NewPath("metadata", "annotations").Key(opt.annotation)
		}
		if !isSet {
			continue
		}
		if err := opt.parse(&o, strings.TrimSpace(text)); err != nil {
			errs = append(errs, field.Invalid(fieldPath, text, err.Error()))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		if !slices.Contains(supported, key) {
			errs = append(errs, field.NotSupported(field.NewPath("parameters"), key, supported))
		}
	}
	return o, errs
}

// OptionsIn returns the PVC annotations that set options.
func OptionsIn(annotations map[string]string) map[string]string {
	selected := map[string]string{}
	for _, opt := range options {
		if text, ok := annotations[opt.annotation]; ok {
			selected[opt.annotation] = text
		}
	}
	for _, name := range []string{persistent.DefaultSizeAnnotation, persistent.ChosenThinAnnotation} {
		if text, ok := annotations[name]; ok {
			selected[name] = text
		}
	}
	return selected
}

func parseDuration(to *time.Duration, text string) error {
	d, err := model.ParseDuration(text)
	if err != nil {
		return errors.New("must be a duration such as 30s, 5m or 7d")
	}
	*to = time.Duration(d)
	return nil
}

func parseSchedule(to *cron.Schedule, text string) error {
	if text == Never {
		return nil
	}
	s, err := parsers.ParseCronScheduleWithPanicRecovery(text)
	if err != nil || s.Next(time.Unix(0, 0)).IsZero() { // zero: the schedule never fires, as for February 30
		return errors.New(`must be a cron schedule such as "30 2 * * *", "@daily" or "@every 5m", or "never"`)
	}
	*to = s
	return nil
}

func parseName(to *string, text, kind string) error {
	if len(validation.IsDNS1123Subdomain(text)) > 0 {
		return errors.New("must be the name of " + kind)
	}
	*to = text
	return nil
}
