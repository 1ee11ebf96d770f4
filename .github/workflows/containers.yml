# Runs the commands of docs/install.md.
name: Containers

on: workflow_call

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - name: Give the scripts Windows line endings
        run: git ls-files -z dev '*.sh' '*.py' '*.lua' '*.list' | xargs -0 sed -i 's/$/\r/'
      - run: docker build --target packages --output packages .
      - name: Use the packages
        run: |
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install --no-index --find-links packages pawl-lock
          "$RUNNER_TEMP/venv/bin/python" -c 'import pawl
          with pawl.Client("memory://").lock("job") as handle: print(handle.token)'
          dotnet new web -o "$RUNNER_TEMP/MyApi"
          dotnet nuget add source "$PWD/packages" --name pawl
          dotnet add "$RUNNER_TEMP/MyApi" package Pawl.AspNetCore
          dotnet publish "$RUNNER_TEMP/MyApi" -c Release -r win-x64

  image:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: docker compose up --build --wait
      - name: Use the services
        run: |
          curl -f --retry 10 --retry-all-errors http://127.0.0.1:5000/readyz
          curl -f --json '{"orderId":"1001","userId":"u001"}' http://127.0.0.1:5000/api/order/submit
          docker compose exec -T dashboard pawl doctor
          token=$(docker compose exec -T dashboard cat token)
          curl -f -H "Authorization: Bearer $token" http://127.0.0.1:5004/api/locks
          test "$(curl -s -o /dev/null -w '%{http_code}' http://127.0.0.1:5004/api/locks)" = 401
      - run: docker compose logs
        if: failure()
