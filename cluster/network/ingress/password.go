package ingress

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/subtle"
	"encoding/base64"
	"slices"
	"strings"

	"golang.org/x/crypto/bcrypt"
)

// maxPassword bounds the work of md5Crypt. htpasswd has the same limit.
const maxPassword = 255

// matchesHash reports whether a password has a hash that [manifest.ParseUsers] accepts.
func matchesHash(hash, password string) bool {
	var computed string
	switch fields := strings.Split(hash, "$"); {
	case strings.HasPrefix(hash, "$2"):
		return bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil
	case strings.HasPrefix(hash, "{SHA}"):
		sum := sha1.Sum([]byte(password))
		computed = "{SHA}" + base64.StdEncoding.EncodeToString(sum[:])
	case len(fields) == 4 && len(password) <= maxPassword:
		computed = md5Crypt([]byte(password), []byte("$"+fields[1]+"$"), []byte(fields[2]))
	default:
		return false
	}
	return subtle.ConstantTimeCompare([]byte(computed), []byte(hash)) == 1
}

// md5Crypt is FreeBSD's MD5 scheme. With the prefix $apr1$, it is Apache's.
func md5Crypt(password, prefix, salt []byte) string {
	digest := func(parts ...[]byte) []byte {
		sum := md5.Sum(slices.Concat(parts...))
		return sum[:]
	}
	input, sum := slices.Concat(password, prefix, salt), digest(password, salt, password)
	for i := range password {
		input = append(input, sum[i%len(sum)])
	}
	for n := len(password); n > 0; n >>= 1 {
		input = append(input, [2]byte{password[0], 0}[n&1])
	}
	sum = digest(input)
	for round := range 1000 {
		parts := [][]byte{sum, salt, password, password}
		if round%2 == 1 {
			parts[0], parts[3] = password, sum
		}
		if round%3 == 0 {
			parts[1] = nil
		}
		if round%7 == 0 {
			parts[2] = nil
		}
		sum = digest(parts...)
	}
	const alphabet = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	out := slices.Concat(prefix, salt, []byte("$"))
	for _, group := range [][]int{{0, 6, 12}, {1, 7, 13}, {2, 8, 14}, {3, 9, 15}, {4, 10, 5}, {11}} {
		bits := 0
		for _, i := range group {
			bits = bits<<8 | int(sum[i])
		}
		for range len(group) + 1 {
			out, bits = append(out, alphabet[bits%64]), bits/64
		}
	}
	return string(out)
}
