up
request app app
published 18011 18012 18013
