package manifest

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// htpasswdLine limits the cost, because the proxy computes a hash for each login attempt.
var htpasswdLine = regexp.MustCompile(`^([^:]+):(\$2[aby]\$(?:0[4-9]|1[0-4])\$[./A-Za-z0-9]{53}` +
	`|\$(?:apr1|1)\$[^$:]{1,8}\$[./A-Za-z0-9]{22}|\{SHA\}[+/A-Za-z0-9]{27}=)$`)

// ParseUsers returns the bcrypt, MD5 or SHA-1 hashes of an htpasswd file by user. Errors do not quote the file.
func ParseUsers(file []byte) (map[string]string, error) {
	users := map[string]string{}
	for i, line := range strings.Split(string(file), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		fields := htpasswdLine.FindStringSubmatch(line)
		if fields == nil {
			return nil, fmt.Errorf("line %d is not USER:HASH with apr1, SHA-1 or a bcrypt cost of 4 to 14; "+
				"use htpasswd -nB USER", i+1)
		}
		users[fields[1]] = fields[2]
	}
	if len(users) == 0 {
		return nil, errors.New("the file lists no user; add one with htpasswd -nB USER")
	}
	return users, nil
}
