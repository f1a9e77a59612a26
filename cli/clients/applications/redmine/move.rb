# Moves the first project's issues, with their time entries, to the second, and deletes the first.
Setting.notified_events = []
user = User.current = User.find_by!(admin: true)
first = Project.find('first')
second = Project.find('second')
parent = first.issues.find_by!(subject: 'Release')
parent.init_journal(user)
parent.project = second
parent.save!
first.reload.destroy

found = Redmine::Search::Fetcher.new('crash', user, ['issues'], [second]).result_count
open_issues = IssueQuery.new(name: 'Open', project: second).issues.size
puts "found #{found}, open #{open_issues}, hours #{second.time_entries.sum(:hours).to_f}"
