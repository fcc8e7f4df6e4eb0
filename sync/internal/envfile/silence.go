package envfile

import (
	"io"
	"sync"

	"github.com/sirupsen/logrus"
)

// SilenceLibrary discards the warnings of compose-go until restore is called, because each of them is reported as a
// problem instead. They use the global logger of logrus, so the output of other libraries that use it is lost for
// those milliseconds.
func SilenceLibrary() (restore func()) {
	silenced.Lock()
	defer silenced.Unlock()
	if silenced.users++; silenced.users == 1 {
		silenced.out = logrus.StandardLogger().Out
		logrus.SetOutput(io.Discard)
	}
	return func() {
		silenced.Lock()
		defer silenced.Unlock()
		if silenced.users--; silenced.users == 0 {
			logrus.SetOutput(silenced.out)
		}
	}
}

var silenced struct {
	sync.Mutex
	users int
	out   io.Writer
}
