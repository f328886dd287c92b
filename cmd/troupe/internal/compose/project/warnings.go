package project

import (
	"io"
	"slices"
	"sync"

	"github.com/sirupsen/logrus"
)

// loggerLock guards logrus' global logger, to which compose-go writes its warnings.
var loggerLock sync.Mutex

// collectWarnings returns the warnings that are logged while load runs, sorted and without duplicates.
func collectWarnings(load func()) []string {
	loggerLock.Lock()
	defer loggerLock.Unlock()
	logger := logrus.StandardLogger()
	var hook warningHook
	previousHooks := logger.ReplaceHooks(logrus.LevelHooks{logrus.WarnLevel: {&hook}})
	defer logger.ReplaceHooks(previousHooks)
	defer logger.SetOutput(logger.Out)
	logger.SetOutput(io.Discard)
	load()
	slices.Sort(hook.messages)
	return slices.Compact(hook.messages)
}

type warningHook struct{ messages []string }

// Levels implements [logrus.Hook].
func (*warningHook) Levels() []logrus.Level { return []logrus.Level{logrus.WarnLevel} }

// Fire implements [logrus.Hook].
func (h *warningHook) Fire(entry *logrus.Entry) error {
	h.messages = append(h.messages, entry.Message)
	return nil
}
