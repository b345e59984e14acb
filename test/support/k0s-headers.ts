/** The headers that k0s 1.31 and later send to the join API, apart from the token. */
export const K0S_HEADERS = {
  'accept': 'application/json',
  'user-agent': 'k0s/v1.36.3 (linux/amd64) kubernetes/not_ava'
}
